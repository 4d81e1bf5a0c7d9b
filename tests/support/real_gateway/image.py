"""Builds the disk of a gateway from Debian's packages, with a user like that of Raspberry Pi OS Lite.

It needs root and mmdebstrap, and fetches from the mirror that this machine's apt uses. The guest itself never reaches
a mirror, so it already has the packages that the README tells its owner to install.
"""

import hashlib
import shutil
import subprocess
from pathlib import Path

SUITE = "trixie"
USER, PASSWORD = "pi", "a test's password"
ADDRESS, HOST_ADDRESS = "192.168.77.2", "192.168.77.1"
SYSTEM_PACKAGES = """
    linux-image-amd64 tiny-initramfs systemd-sysv udev dbus dbus-user-session libpam-systemd kmod e2fsprogs
    openssh-server sudo python3 procps iproute2
"""
README_PACKAGES = "mosquitto nftables polkitd uhubctl"
# Without hardware virtualisation, each of these costs a boot some seconds, and no test needs it.
MASKED_UNITS = """
    apt-daily.timer apt-daily-upgrade.timer dpkg-db-backup.timer e2scrub_all.timer e2scrub_reap.service fstrim.timer
    getty.target ldconfig.service systemd-hwdb-update.service systemd-networkd-wait-online.service
"""
FILES = {
    "etc/hostname": "raspberrypi\n",
    "etc/hosts": "127.0.0.1 localhost raspberrypi\n",
    "etc/resolv.conf": "",
    "etc/fstab": "/dev/vda / ext4 noatime 0 1\n",
    "etc/systemd/network/lan.network": f"[Match]\nName=eth0\n[Network]\nAddress={ADDRESS}/24\nGateway={HOST_ADDRESS}\n",
}


class GuestImage:
    """The files that QEMU boots, and the key of the guest's user."""

    def __init__(self, folder):
        self.folder = Path(folder).resolve()
        self.disk, self.kernel, self.initrd, self.key = (self.folder / name for name in ("disk", "kernel", "rd", "key"))

    def build_if_outdated(self):
        """An image is kept until this file changes."""
        stamp, recipe = self.folder / "recipe", hashlib.sha256(Path(__file__).read_bytes()).hexdigest()
        if stamp.exists() and stamp.read_text() == recipe:
            return
        stamp.unlink(missing_ok=True)
        root = self.folder / "root"
        self.folder.mkdir(parents=True, exist_ok=True)
        shutil.rmtree(root, ignore_errors=True)
        install_packages(root)
        self._configure(root)
        self._pack(root)
        shutil.rmtree(root)
        stamp.write_text(recipe)

    def _configure(self, root):
        for name, text in FILES.items():
            (root / name).write_text(text)
        run("chroot", root, "systemctl", "--quiet", "enable", "systemd-networkd")
        run("chroot", root, "systemctl", "--quiet", "mask", *MASKED_UNITS.split())
        run("chroot", root, "useradd", "--create-home", "--shell=/bin/bash", "--groups=dialout,plugdev,sudo", USER)
        run("chroot", root, "chpasswd", input=f"{USER}:{PASSWORD}\n".encode())

        # Root's login is for looking on. One as the user would start that user's services, which the setup must do.
        if not self.key.exists():
            run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.key)
        for home in (root / "root", root / "home" / USER):
            (home / ".ssh").mkdir(mode=0o700, exist_ok=True)
            shutil.copy(self.key.with_suffix(".pub"), home / ".ssh/authorized_keys")
        run("chroot", root, "chown", "--recursive", f"{USER}:", f"/home/{USER}")

    def _pack(self, root):
        (kernel,) = root.glob("boot/vmlinuz-*")
        version = kernel.name.removeprefix("vmlinuz-")
        modules = "--include-modules=virtio_pci,virtio_blk,crc32c_generic,ext4"
        run(
            "chroot",
            root,
            "mktirfs",
            "-o",
            "/boot/guest.img",
            "-m",
            "no",
            "-M",
            "no",
            modules,
            version,
        )
        shutil.copy(kernel, self.kernel)
        shutil.copy(root / "boot/guest.img", self.initrd)
        self.disk.unlink(missing_ok=True)
        run("mke2fs", "-q", "-t", "ext4", "-d", root, self.disk, "3G")


def run(*argv, **options):
    return subprocess.run(list(map(str, argv)), check=True, **options)


def find_mirror():
    query = ["--format", "$(REPO_URI)", "Origin: Debian", "Label: Debian"]
    mirrors = run("apt-get", "indextargets", *query, capture_output=True, text=True).stdout.split()
    if not mirrors:
        raise SystemExit("apt knows no mirror of Debian; the guest can only be built on Debian, after `apt-get update`")
    return mirrors[0]


def install_packages(root):
    packages = ",".join(f"{SYSTEM_PACKAGES} {README_PACKAGES}".split())
    options = ["--variant=minbase", f"--include={packages}", "--dpkgopt=force-unsafe-io"]
    # tiny-initramfs would otherwise look for the modules that this machine's own disk needs.
    folder = '"$1"/etc/tiny-initramfs'
    hook = f"--essential-hook=mkdir -p {folder}; echo AUTO_MODULES=no >{folder}/tiny-initramfs.conf"
    run("mmdebstrap", *options, hook, "--dpkgopt=force-confold", SUITE, root, find_mirror())
