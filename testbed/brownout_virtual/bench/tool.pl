#!/usr/bin/perl
# A stand-in on a bench's gateway, named after the tool that it replaces. It sends its arguments to the bench's daemon.
#
# Installed as <gateway>/bin/<tool>. Output and exit codes come from the daemon. A tool that holds something keeps
# running, in the foreground or detached, until it is killed; the daemon then sees its connection close. It is written
# in Perl, which starts five times faster than Python, because the real tools are small C programs and a gateway's
# switching speed is measured with these stand-ins. Must not load a module, and must not know about any particular tool.
use strict;

my ($AF_UNIX, $SOCK_STREAM) = (1, 1);
my ($folder, $name) = $0 =~ m{^(.*)/([^/]+)$};
my ($socket, $words) = (undef, join("\0", $name, @ARGV));
unless (chdir("$folder/..")
    && socket($socket, $AF_UNIX, $SOCK_STREAM, 0)
    && connect($socket, pack("S a*", $AF_UNIX, "control.sock\0")))
{
    print STDERR "$name: no bench runs here: $!\n";
    exit 4;
}
$words = length($words) . "\n$words";
while (length $words) {
    my $sent = syswrite($socket, $words) or last;
    substr($words, 0, $sent) = "";
}
# The reply's first line has the exit code, the lengths of stdout and stderr, and `exits`, `stays`, `detaches` or
# `splits` (which also detaches). The contents of stdout and stderr follow.
my $answer = "";
while ($answer !~ /\n/) { sysread($socket, $answer, 65536, length $answer) or last }
my ($code, $out, $err, $then) = $answer =~ /^(\d+) (\d+) (\d+) (\w+)\n/ or exit 4;
$answer =~ s/^.*\n//;
while (length $answer < $out + $err) { sysread($socket, $answer, 65536, length $answer) or last }
$| = 1;
print STDOUT substr($answer, 0, $out);
print STDERR substr($answer, $out);
exit $code if $then eq "exits";
if ($then ne "stays") {
    exit $code if fork;
    setpgrp;
    open($_, "+<", "/dev/null") for *STDIN, *STDOUT, *STDERR;
    # Others find it by its arguments, as with a C program. Some of those modify them in place: `17=1` becomes `17 1`.
    $0 = join(" ", $0, map { $then eq "splits" ? tr/=/ /r : $_ } @ARGV);
}
syswrite($socket, "$$\n");
sysread($socket, $answer, 1);
