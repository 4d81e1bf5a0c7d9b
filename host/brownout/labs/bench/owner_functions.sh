# The functions below are the same in every gateway's script. After them come `look`, which checks and changes nothing,
# and `install`, which makes this gateway's changes.
#
# Each change first writes down how to take it back, in the folder $undo. If a step fails, all of them are taken back.
# What a later `--remove` cannot tell by a name, such as a folder that was created, is kept in $RECORD.
RECORD=$ROOT/etc/brownout-setup.list
MOSQUITTO=$ROOT/etc/mosquitto # AppArmor lets mosquitto read the files in this folder, but not in folders of our own
UNIT=brownout-broker.service
changed=
undo=

fail() {
    echo "$*" >&2
    exit 1
}

is_live() { [ -z "$ROOT" ]; }

quote() {
    for word; do printf "'%s' " "$(printf %s "$word" | sed "s/'/'\\\\''/g")"; done
    echo
}

# These commands are run in reverse order. Those of `after_undo` follow them, in their own order.
on_undo() { quote "$@" >>"$undo/steps"; }
after_undo() { quote "$@" >>"$undo/afterwards"; }
remember() { echo "$*" >>"$undo/record"; }

run_undo() {
    { tac "$undo/steps"; cat "$undo/afterwards"; } >"$undo/all"
    sh "$undo/all" </dev/null >/dev/null || true
    rm -rf "$undo"
}

on_exit() {
    code=$?
    trap '' HUP INT PIPE TERM
    if [ "$code" != 0 ]; then
        run_undo
        echo "the setup failed, and its changes were taken back" >&2
    elif [ -z "$keeps_undo" ]; then
        rm -rf "$undo"
    else
        touch "$undo/done"
    fi
    exit "$code"
}

make_folder() {
    [ -z "$1" ] || [ -d "$1" ] || {
        make_folder "${1%/*}"
        mkdir "$1"
        on_undo rmdir "$1"
        remember folder "${1#"$ROOT"}"
    }
}

back_up() {
    if [ -e "$1" ]; then
        backup=$(mktemp -d "$undo/file.XXXXXX")/copy
        cp -a "$1" "$backup"
        on_undo cp -a "$backup" "$1"
    fi
    on_undo rm -rf "$1" "$1.new"
}

# `put FILE [MODE [OWNER]]` writes its input to FILE. `changed` is set if that differs from before.
put() {
    cat >"$undo/input"
    cmp -s "$undo/input" "$1" && return
    make_folder "${1%/*}"
    back_up "$1"
    (umask 077 && cat "$undo/input" >"$1.new")
    chmod "${2-644}" "$1.new"
    [ -z "${3-}" ] || ! is_live || chown "$3:" "$1.new"
    mv -T "$1.new" "$1"
    changed=yes
    [ "$1" = "$RECORD" ] || echo "installed $1"
}

take_away() {
    [ -e "$1" ] || return 0
    back_up "$1"
    rm -r "$1"
    echo "removed $1"
}

join_group() {
    is_live && [ -n "$user" ] || return 0
    id -nG "$user" | tr ' ' '\n' | grep -qxF "$1" && return
    usermod -a -G "$1" "$user"
    on_undo gpasswd -d "$user" "$1"
    remember group "$1" "$user"
}

enable_linger() {
    is_live && [ -n "$user" ] && [ ! -e "/var/lib/systemd/linger/$user" ] || return 0
    on_undo loginctl disable-linger "$user"
    loginctl enable-linger "$user"
    remember linger "$user"
}

reload_udev() {
    udevadm control --reload
    udevadm trigger --subsystem-match=usb --subsystem-match=hidraw --subsystem-match=gpio
}

# The broker.

is_listening() { cat /proc/net/tcp /proc/net/tcp6 2>/dev/null | grep -q ":$(printf %04X "$1") [0-9A-F]*:0000 0A "; }

# `names_port PORT FILE...`: whether one of these configurations has a listener at that port.
names_port() {
    number=$1
    shift
    grep -qsE "^[[:space:]]*(listener|port)[[:space:]]+$number([[:space:]]|\$)" "$@"
}

# A port is also taken if the owner's mosquitto is stopped now, but will want it.
is_port_taken() {
    for file in "$MOSQUITTO/mosquitto.conf" "$MOSQUITTO"/conf.d/*.conf; do
        [ "$file" = "$MOSQUITTO/conf.d/brownout.conf" ] || ! names_port "$1" "$file" || return 0
    done
    is_listening "$1" && ! names_port "$1" "$MOSQUITTO/brownout.conf" "$MOSQUITTO/conf.d/brownout.conf"
}

# `find_free_port FIRST OTHER...` prints the first free port from FIRST on. Without a listener, mosquitto takes 1883.
find_free_port() {
    candidate=$1
    shift
    while is_port_taken "$candidate" || echo " 1883 $* " | grep -q " $candidate "; do candidate=$((candidate + 1)); done
    echo "$candidate"
}

# `look_at_broker PORT PLAIN_PORT BOARDS_PORT...` sets `program`, `broker_user` and `plain_port`.
look_at_broker() {
    program=$(PATH=/usr/sbin:$PATH:/usr/local/sbin command -v mosquitto) || program=/usr/sbin/mosquitto
    broker_user=$(id -un)
    if is_live; then
        [ -x "$program" ] || fail "mosquitto is missing, so nothing was changed: sudo apt install mosquitto"
        command -v systemctl >/dev/null || fail "the broker's gateway needs systemd"
        id mosquitto >/dev/null 2>&1 || fail "the user mosquitto is missing: sudo useradd --system mosquitto"
        broker_user=mosquitto
    fi
    port=$1 plain_port=$2
    shift 2
    # The proxy follows the port that was chosen before, so that one stays.
    earlier_port=$(sed -n 's/^listener \([0-9]*\) 127.0.0.1$/\1/p' "$MOSQUITTO/brownout.conf" 2>/dev/null) || true
    [ -z "$earlier_port" ] || ! is_port_taken "$plain_port" || plain_port=$earlier_port
    plain_port=$(find_free_port "$plain_port" "$port" "$@")
    ! is_port_taken "$port" || fail "port $port is taken, so nothing was changed." \
        "In [broker] of the rig file, set: port = $(find_free_port $((port + 1)) "$plain_port" "$@")"
}

# Earlier releases configured the gateway's own mosquitto, and kept it from restarting. It is given back to its owner.
release_owners_broker() {
    [ -e "$MOSQUITTO/conf.d/brownout.conf" ] || return 0
    take_away "$MOSQUITTO/conf.d/brownout.conf"
    take_away "$MOSQUITTO/brownout"
    for file in "$ROOT"/etc/systemd/system/*.service.d/brownout.conf; do
        [ -e "$file" ] || continue
        take_away "$file"
        ! rmdir "${file%/*}" 2>/dev/null || on_undo mkdir "${file%/*}"
        earlier_unit=$(basename "${file%/*}" .d)
        if is_live && { systemctl is-active --quiet "$earlier_unit" || systemctl is-enabled --quiet "$earlier_unit"; }; then
            after_undo systemctl daemon-reload
            after_undo systemctl restart "$earlier_unit"
            systemctl daemon-reload
            if [ "${port-}" = 1883 ] && ! names_port '[0-9]+' "$MOSQUITTO/mosquitto.conf" "$MOSQUITTO"/conf.d/*.conf; then
                # It has served only the bench, and without a listener it would take the bench's port.
                on_undo systemctl enable --quiet "$earlier_unit"
                systemctl disable --quiet --now "$earlier_unit"
                remember unit "$earlier_unit"
            else
                systemctl restart "$earlier_unit" || echo "$earlier_unit does not start with its own configuration"
            fi
        fi
    done
}

start_broker() {
    is_live || return 0
    if ! systemctl is-enabled --quiet "$UNIT" 2>/dev/null; then
        after_undo systemctl daemon-reload
        on_undo systemctl disable --quiet "$UNIT"
        systemctl enable --quiet "$UNIT"
    fi
    if systemctl is-active --quiet "$UNIT"; then
        [ -n "$changed" ] || return 0
        after_undo systemctl daemon-reload
        after_undo systemctl restart "$UNIT"
    fi
    on_undo systemctl reset-failed "$UNIT"
    on_undo systemctl stop "$UNIT"
    systemctl daemon-reload
    systemctl reset-failed "$UNIT" 2>/dev/null || true
    systemctl restart "$UNIT"
    for _ in $(seq 300); do
        systemctl is-active --quiet "$UNIT" || break
        if is_listening "$port" && is_listening "$plain_port"; then return; fi
        sleep 0.1
    done
    fail "$UNIT does not listen: $(journalctl --unit "$UNIT" --lines 6 --output cat 2>&1)"
}

# Removal.

remove_all() {
    if is_live && [ -e "/etc/systemd/system/$UNIT" ]; then
        systemctl disable --quiet --now "$UNIT"
        systemctl reset-failed "$UNIT" 2>/dev/null || true
    fi
    release_owners_broker
    had_logind_file=$(ls "$ROOT"/etc/systemd/logind.conf.d/brownout-*.conf 2>/dev/null) || true
    for file in "$MOSQUITTO"/brownout.conf "$MOSQUITTO"/brownout.users "$MOSQUITTO"/brownout.acl \
        "$MOSQUITTO"/brownout.pem "$MOSQUITTO"/brownout.key "$ROOT/etc/systemd/system/$UNIT" \
        "$ROOT"/etc/polkit-1/rules.d/95-brownout.rules "$ROOT"/etc/udev/rules.d/95-brownout.rules \
        "$ROOT"/etc/sudoers.d/brownout-nft "$ROOT"/etc/sudoers.d/brownout-tc "$ROOT"/usr/local/lib/brownout \
        "$ROOT"/etc/systemd/logind.conf.d/brownout-*.conf; do
        take_away "$file"
    done
    if is_live; then
        systemctl daemon-reload 2>/dev/null || true
        udevadm control --reload 2>/dev/null || true
        [ -z "$had_logind_file" ] || systemctl kill -s HUP systemd-logind
    fi
    [ -e "$RECORD" ] || return 0
    tac "$RECORD" >"$undo/recorded"
    take_away "$RECORD" >/dev/null
    while read -r kind what; do
        case $kind in
        folder) ! rmdir "$ROOT$what" 2>/dev/null || on_undo mkdir "$ROOT$what" ;;
        group) gpasswd -d "${what#* }" "${what%% *}" >/dev/null && echo "removed ${what#* } from the group ${what%% *}" ;;
        unit) systemctl enable --quiet --now "$what" ;;
        linger) loginctl disable-linger "$what" ;;
        package) "$ROOT/usr/bin/apt-get" -q purge -y "$what" </dev/null >/dev/null && echo "removed the package $what" ;;
        esac || echo "could not take back: $kind $what"
    done <"$undo/recorded"
}

write_record() {
    [ -s "$undo/record" ] || return 0
    make_folder "${RECORD%/*}"
    cat "$RECORD" "$undo/record" >"$undo/new-record" 2>/dev/null || true
    put "$RECORD" <"$undo/new-record"
}

# Without an argument it installs. With `--keep FOLDER` it leaves the notes there, so that a later step of the setup
# that fails elsewhere can still have this one taken back, by `--undo FOLDER`. `--forget FOLDER` removes the notes.
main() {
    ! is_live || [ "$(id -u)" = 0 ] || fail "run it as root: sudo sh $0"
    keeps_undo=
    case ${1-} in
    --undo | --forget)
        undo=$2
        # After Ctrl-C at the host, the script that it had started may still be at work.
        for _ in $(seq 500); do [ -d "$undo" ] && [ ! -e "$undo/done" ] && sleep 1 || break; done
        [ -O "$undo/steps" ] || return 0
        if [ "$1" = --undo ]; then run_undo; else rm -rf "$undo"; fi
        return
        ;;
    "" | --keep)
        ! is_live || [ -z "$user" ] || id "$user" >/dev/null || fail "there is no user $user, so nothing was changed"
        look
        ;;
    --remove) ;;
    *) fail "usage: sudo sh $0 [--remove]" ;;
    esac
    if [ "${1-}" = --keep ]; then mkdir -m 700 "$2"; undo=$2 keeps_undo=yes; else undo=$(mktemp -d); fi
    touch "$undo/steps" "$undo/afterwards" "$undo/record"
    trap on_exit EXIT
    trap 'exit 130' HUP INT PIPE TERM
    if [ "${1-}" = --remove ]; then remove_all; else install; write_record; fi
}
