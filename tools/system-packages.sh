#!/bin/sh
# As root, installs the Debian packages for the named commands. Otherwise lists what is missing and the consequences.
# Each argument is package:command.
missing=""
packages=""
for pair in "$@"; do
    package=${pair%%:*}
    program=${pair##*:}
    if ! PATH="$PATH:/usr/sbin:/sbin" command -v "$program" >/dev/null 2>&1; then
        missing="$missing $program"
        packages="$packages $package"
    fi
done
[ -z "$packages" ] && exit 0

if [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null 2>&1; then
    echo "installing system packages:$packages ..."
    # shellcheck disable=SC2086
    if sh "$(dirname "$0")/patiently.sh" "installing" sh -c '
        exec >/dev/null 2>&1
        apt-get update -qq
        DEBIAN_FRONTEND=noninteractive exec apt-get install -y -qq --no-install-recommends "$@"
    ' install $packages; then
        exit 0
    fi
    echo "apt-get could not install:$packages"
fi
echo "not on this machine:$missing. As a result:"
for program in $missing; do
    case $program in
        mosquitto) echo "  mosquitto: the virtual lab uses conda-forge's or iotcore; tests of the system's mosquitto are not run" ;;
        sshd) echo "  sshd: the gateway is this machine itself, not one behind SSH; tests of the SSH gateway are not run" ;;
        chromium) echo "  chromium: tests that look at reports in a browser are not run" ;;
        /usr/bin/python3) echo "  /usr/bin/python3: the links' proxy is not tested under the distribution's own Python" ;;
        *) echo "  $program: tests that need it are not run" ;;
    esac
done
echo "to install them: sudo apt-get install$packages"
