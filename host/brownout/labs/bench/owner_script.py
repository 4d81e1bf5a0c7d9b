"""Writes a script for each gateway, which its owner runs there once, as root.

    sudo sh owner-east.sh [--remove]

The script gives the SSH user access to the switches and serial ports, with the udev rules of the power drivers, and to
nft, tc and hostapd where the rig uses them. On the broker's gateway it installs a mosquitto service of Brownout's own,
and lets that user kill and start it. A Raspberry Pi that is a board gets MicroPython, and nft for link faults
between servers. Each script contains all files that it installs, including secrets, and the functions of
owner_functions.sh. Running it again changes nothing. This module must not connect to a gateway.
"""

from __future__ import annotations

import importlib
import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path

from ... import drivers
from ...config.rig.file import Rig
from ...config.rig.outlets import DRIVERS
from ...hardware.gateway.certificates import write_private_file
from ...hardware.gateway.connection import GRANTS_FOLDER
from ...hardware.gateway.ssh_config import resolve_login
from . import BenchSpec

SERIAL_GROUP = "dialout"  # Debian's group for serial ports
RULES_FILE = "95-brownout.rules"  # sorts after the rules of the tools' own packages
RECORD_FILE = "/etc/brownout-setup.list"  # as in owner_functions.sh
SECRET_FILES = {"users": "users", "acl": "acl", "server.pem": "pem", "server.key": "key"}  # -> brownout.SUFFIX
HEADER_TEMPLATE = """\
#!/bin/sh
# Run it as root on gateway {name}; --remove takes everything away again.
# ROOT may name another folder than /, to look at what it lays down.
set -eu
umask 022
ROOT=${{ROOT-}}
user={user}
user=${{user:-${{SUDO_USER-}}}} # who works at this very machine has no name in the rig file

{functions}
"""
# ModemManager sends AT commands to each new serial port, and reads the answers that are meant for others. The vendors
# are Raspberry Pi, Espressif, and the makers of the boards' UART adapters: Silicon Labs, WCH and FTDI.
MODEM_MANAGER_RULE = 'SUBSYSTEM=="usb|tty", ATTRS{idVendor}=="2e8a|303a|10c4|1a86|0403", ENV{ID_MM_DEVICE_IGNORE}="1"'
PERMISSIONS_TEMPLATE = """\
put "$ROOT/etc/udev/rules.d/{file}" <<'END'
{rules}
END
join_group {group}
if is_live && [ -n "$changed" ]; then
    after_undo udevadm control --reload
    reload_udev
fi
"""
# A file capability would serve every user, and be lost with the next update of the package.
NET_ADMIN_TEMPLATE = """\
put "$ROOT{folder}/{tool}" 755 <<'END'
#!/bin/sh
# Runs {tool} as the calling user, with CAP_NET_ADMIN and no other right of root.
[ "$(id -u)" = 0 ] || ! command -v sudo >/dev/null || exec sudo -n "$0" "$@"
[ "$(id -u)" = 0 ] && [ -n "${{SUDO_UID-}}" ] || exec /usr/sbin/{tool} "$@"
exec setpriv --reuid="$SUDO_UID" --regid="$SUDO_GID" --clear-groups \\
    --inh-caps=+net_admin --ambient-caps=+net_admin /usr/sbin/{tool} "$@"
END
[ -z "$user" ] || put "$ROOT/etc/sudoers.d/brownout-{tool}" 440 <<END
"$user" ALL=(root) NOPASSWD: {folder}/{tool}
END
[ -n "$ROOT" ] || command -v sudo >/dev/null || echo "install sudo, too: without it campaigns may not use {tool}"
"""
HOSTAPD_GRANT = """\
if [ -z "$ROOT" ] && [ -n "$user" ]; then
    group=$(stat -c %G /var/run/hostapd 2>/dev/null || echo root)
    if [ "$group" = root ]; then
        echo "set ctrl_interface=/var/run/hostapd and ctrl_interface_group=dialout in hostapd.conf, and restart hostapd"
    else
        join_group "$group"
    fi
fi
"""
ENABLE_LINGER = "enable_linger\n"
# Lingering does not save what was started in a session. logind spares root only as long as the list is empty.
OUTLIVE_SESSIONS = """\
read_logind() {
    busctl get-property org.freedesktop.login1 /org/freedesktop/login1 org.freedesktop.login1.Manager "$1" 2>/dev/null
}
if [ -z "$ROOT" ] && [ -n "$user" ] && ! read_logind KillExcludeUsers | grep -qF "\\"$user\\"" &&
    { [ "$(read_logind KillUserProcesses)" = "b true" ] || read_logind KillOnlyUsers | grep -qF "\\"$user\\""; }; then
    spared=$user
    [ "$(read_logind KillExcludeUsers)" != "as 0" ] || spared="root $user"
    put "/etc/systemd/logind.conf.d/brownout-$user.conf" <<END
# The processes that undo the faults of a dead host have to outlive its SSH session.
[Login]
KillExcludeUsers=$spared
END
    after_undo systemctl kill -s HUP systemd-logind
    systemctl kill -s HUP systemd-logind
fi
"""
INSTALL_MICROPYTHON = """\
if command -v micropython >/dev/null; then
    :
elif [ -x "$ROOT/usr/bin/apt-get" ]; then
    "$ROOT/usr/bin/apt-get" -q update >/dev/null
    DEBIAN_FRONTEND=noninteractive "$ROOT/usr/bin/apt-get" -q install -y micropython >/dev/null
    on_undo "$ROOT/usr/bin/apt-get" -q purge -y micropython
    remember package micropython
    echo "installed the package micropython"
elif [ -z "$ROOT" ]; then
    fail "install MicroPython 1.24 or later, and run this again"
fi
"""
BROKER_TEMPLATE = """\
release_owners_broker
changed=
put "$MOSQUITTO/brownout.conf" <<END
user $broker_user
{configuration}END
{files}put "$ROOT/etc/systemd/system/$UNIT" <<END
[Unit]
Description=Brownout: the MQTT broker of a bench
After=network.target

[Service]
Type=exec
User=$broker_user
ExecStart=$program -c $MOSQUITTO/brownout.conf
# A broker that a campaign has killed stays away until the campaign starts it.
Restart=no

[Install]
WantedBy=multi-user.target
END
[ -z "$user" ] || put "$ROOT/etc/polkit-1/rules.d/{polkit}" <<END
// Campaigns kill, stop and start this one unit.
polkit.addRule(function(action, subject) {{
    if (action.id == "org.freedesktop.systemd1.manage-units" &&
        action.lookup("unit") == "$UNIT" && subject.user == "$user") {{
        return polkit.Result.YES;
    }}
}});
END
start_broker
! is_live || command -v pkaction >/dev/null || echo "install polkitd, too: without it campaigns may not stop the broker"
"""


def mosquitto_configuration(paths: Mapping[str, str], port: int, plain_port: int | str) -> str:
    """paths: where each of SECRET_FILES is. Boards and host use TLS; the link proxy uses loopback."""
    return f"""\
# A killed broker has to come back without its state.
persistence false
log_dest stderr
log_type error
log_type warning
allow_anonymous false
password_file {paths["users"]}
acl_file {paths["acl"]}
set_tcp_nodelay true
max_queued_messages 10000
listener {port}
certfile {paths["server.pem"]}
keyfile {paths["server.key"]}
listener {plain_port} 127.0.0.1
"""


def udev_rules(driver_names: Sequence[str]) -> list[str]:
    """The udev rules that these power drivers define in their UDEV."""
    modules = [importlib.import_module(f"{drivers.__name__}.{name}") for name in driver_names if name in DRIVERS]
    return [rule for module in modules for rule in getattr(module, "UDEV", ())]


def network_tools_used(rig: Rig, gateway_name: str) -> list[str]:
    """The programs that need CAP_NET_ADMIN, and that this rig runs on that gateway."""
    assert isinstance(rig.place, BenchSpec)
    links = rig.place.links
    boards = [board for board in rig.boards if board.gateway == gateway_name and not board.computer]
    is_used = {
        "nft": (links.isolate == "nftables" and boards)
        or (links.isolate == "nftables-port" and links.gateway == gateway_name),
        "tc": links.by_tc and any(board.device for board in boards),
    }
    return [tool for tool in is_used if is_used[tool]]


def _format_script(rig: Rig, gateway_name: str, look: str, install: str) -> str:
    spec = rig.gateways[gateway_name]
    user = resolve_login(spec).user if spec.transport == "ssh" else ""
    functions = Path(__file__).with_name("owner_functions.sh").read_text(encoding="utf-8")
    header = HEADER_TEMPLATE.format(name=gateway_name, user=shlex.quote(user), functions=functions)
    return f'{header}look() {{\n{look}\n}}\n\ninstall() {{\n{install}}}\n\nmain "$@"\n'


def build_removal_script(rig: Rig, gateway_name: str) -> str:
    """A script that is only good for `--remove`, and so needs no secrets."""
    return _format_script(rig, gateway_name, ":", ":\n")


def build_owner_script(rig: Rig, gateway_name: str, secrets_folder: Path) -> str:
    """The script for one gateway. secrets_folder: where `brownout rig setup` keeps what mosquitto needs."""
    assert isinstance(rig.place, BenchSpec)
    assert rig.broker is not None
    if gateway_name in rig.computers:
        nft_grant = NET_ADMIN_TEMPLATE.format(folder=GRANTS_FOLDER, tool="nft")
        return _format_script(rig, gateway_name, ":", INSTALL_MICROPYTHON + ENABLE_LINGER + nft_grant)
    used_drivers = sorted({outlets.driver for outlets in rig.place.outlets.values() if outlets.gateway == gateway_name})
    rules = [*udev_rules(used_drivers), MODEM_MANAGER_RULE]
    text = PERMISSIONS_TEMPLATE.format(file=RULES_FILE, rules="\n".join(rules), group=SERIAL_GROUP)
    text += OUTLIVE_SESSIONS
    for tool in network_tools_used(rig, gateway_name):
        text += NET_ADMIN_TEMPLATE.format(folder=GRANTS_FOLDER, tool=tool)
    if any(access_point.gateway == gateway_name for access_point in rig.place.access_points.values()):
        text += HOSTAPD_GRANT
    if rig.place.links.gateway == gateway_name:
        text += ENABLE_LINGER
    if rig.place.broker.gateway != gateway_name or rig.place.only_servers:
        return _format_script(rig, gateway_name, ":", text)
    paths = {file: f"$MOSQUITTO/brownout.{suffix}" for file, suffix in SECRET_FILES.items()}
    files = "".join(
        f"put \"{path}\" 600 mosquitto <<'END'\n{(secrets_folder / file).read_text(encoding='utf-8')}END\n"
        for file, path in paths.items()
    )
    configuration = mosquitto_configuration(paths, rig.broker.port, "$plain_port")
    text += BROKER_TEMPLATE.format(files=files, configuration=configuration, polkit=RULES_FILE)
    ports = [rig.broker.port, rig.place.links.plain_port, *(board.mqtt_port for board in rig.boards)]
    return _format_script(rig, gateway_name, f"look_at_broker {' '.join(map(str, ports))}", text)


def owner_script_path(secrets_folder: Path, gateway_name: str) -> Path:
    return secrets_folder / f"owner-{gateway_name}.sh"


def write_owner_scripts(rig: Rig, secrets_folder: Path) -> list[str]:
    """Writes owner-<gateway>.sh beside the secrets. Returns a sentence for each script that is new or changed."""
    changes = []
    for name in rig.gateways:
        path = owner_script_path(secrets_folder, name)
        text = build_owner_script(rig, name, secrets_folder).encode()
        if not path.exists() or path.read_bytes() != text:
            write_private_file(path, text)
            changes.append(f"for the owner of gateway {name}, to be run there once (`sudo sh {path.name}`): {path}")
    return changes
