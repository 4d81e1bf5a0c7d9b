"""Tells the lab which files a user's program opens, imports or looks for, so that a bundle can leave out the others."""


class _ReportingFilesystem:
    """Takes the place of the board's file system, and passes everything on to it."""

    def __init__(self, rom, filesystem):
        self._rom, self._filesystem = rom, filesystem

    def __getattr__(self, name):
        return getattr(self._filesystem, name)

    def _report(self, path):
        self._rom.power.write(("opens %s\t%s" % (self._filesystem.getcwd(), path)).replace("\n", " ") + "\n")

    def open(self, path, mode):
        self._report(path)
        return self._filesystem.open(path, mode)

    def stat(self, path):
        result = self._filesystem.stat(path)
        self._report(path)
        return result


def install(rom):
    """Must come before the file system is mounted."""
    rom.wrap_filesystem = lambda filesystem: _ReportingFilesystem(rom, filesystem)
