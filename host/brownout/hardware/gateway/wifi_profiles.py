"""Keeps power cuts from costing a Raspberry Pi its Wi-Fi profile, after which nobody could reach it.

Pi OS 13 keeps the Imager's profile in /etc/netplan. Several projects report those files empty after a power loss soon
after a boot. The likely cause, which is not confirmed, is that NetworkManager writes them anew at each start without
syncing. Must not change a Pi's network settings: a mistake would strand it too.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence

from ...contracts import Gateway
from ...errors import RigError

NETPLAN_FOLDER = "/etc/netplan"
NETWORK_MANAGER_FOLDER = "/etc/NetworkManager"
# Prints the UUID and the generated file of each Wi-Fi profile that is kept in the folder $1. Only root may read those.
_PROFILES_SCRIPT = r"""
set -- "$1" "$1"/90-NM-*.yaml
[ -e "$2" ] || exit 0
nmcli -g TYPE,UUID,FILENAME connection show | while IFS=: read -r kind uuid file; do
    if [ "$kind" = 802-11-wireless ] && [ -e "$1/90-NM-$uuid.yaml" ]; then printf 'profile %s %s\n' "$uuid" "$file"; fi
done
"""
# Syncs the file system of the folder $1 once in each boot, and then runs the other arguments. Later syncs would save
# what the software under test has forgotten to. The mark is in memory, so it goes with the power.
_SYNC_ONCE_SCRIPT = r"""
mark=${XDG_RUNTIME_DIR:-/dev/shm}/brownout-synced
if [ -d "$1" ] && [ ! -e "$mark" ]; then sync -f "$1" && touch "$mark"; fi >/dev/null 2>&1
shift; exec "$@"
"""


def require_lasting_wifi(gateway: Gateway) -> None:
    """Raises RigError, with the command that cures it, if a power cut may empty one of this Pi's Wi-Fi profiles."""
    output = gateway.run(["sh", "-c", _PROFILES_SCRIPT, "sh", NETPLAN_FOLDER], check=False).stdout
    profiles = [line.split(" ", 2)[1:] for line in output.splitlines() if line.startswith("profile ")]
    if not profiles:
        return
    steps = []
    for uuid, generated_file in profiles:
        own_file = f"{NETWORK_MANAGER_FOLDER}/system-connections/{uuid}.nmconnection"
        steps.append(shlex.join(["sudo", "install", "-m", "600", generated_file, own_file]))
        steps.append(shlex.join(["sudo", "mv", f"{NETPLAN_FOLDER}/90-NM-{uuid}.yaml", f"{NETWORK_MANAGER_FOLDER}/"]))
    raise RigError(
        f"board {gateway.name}: its Wi-Fi profile is in {NETPLAN_FOLDER}, where a power cut soon after a boot is"
        " reported to empty it, and the Pi would stay offline. Move it to NetworkManager's own folder, by running"
        f" there: {' && '.join([*steps, 'sync', 'sudo reboot'])}"
    )


def after_first_sync(argv: Sequence[str]) -> list[str]:
    """For the command by which the host learns that a Pi has booted: what the boot has written is on the card by then.

    No cut waits for that, so a campaign that aims at a boot still hits it unsynced.
    """
    return ["sh", "-c", _SYNC_ONCE_SCRIPT, "sh", NETWORK_MANAGER_FOLDER, *argv]
