"""`machine.SDCard`. Its files are in a folder on the board's flash, so unlike FAT they survive any power cut."""

from . import Inert, host_os

_FOLDER = ".sdcard"


class SDCard(Inert):
    """`mount` takes any object with these methods for a file system (extmod/vfs.c)."""

    _current_folder = "/"

    def _resolve(self, path):
        return path if path.startswith("/") else self._current_folder.rstrip("/") + "/" + path

    def _locate(self, path):
        return "/" + _FOLDER + self._resolve(path)

    def mount(self, is_read_only, may_format):
        if _FOLDER not in host_os.listdir("/"):
            host_os.mkdir("/" + _FOLDER)

    def open(self, path, mode):
        return open(self._locate(path), mode)

    def rename(self, old_path, new_path):
        host_os.rename(self._locate(old_path), self._locate(new_path))

    def chdir(self, path):
        self.stat(path)
        self._current_folder = self._resolve(path)

    def getcwd(self):
        return self._current_folder

    def __getattr__(self, name):
        if name in ("ilistdir", "mkdir", "remove", "rmdir", "stat", "statvfs"):
            return lambda path: getattr(host_os, name)(self._locate(path))
        return super().__getattr__(name)
