# shellcheck shell=bash
# Variables and functions for the procedures in docs/, for three members that run as plain processes on one machine.
# Copy this directory, change into the copy, and load the file with `. ./operator.sh`.

if ! command -v quorate >/dev/null; then
    echo "quorate is not on PATH; run '. .venv/bin/activate' in the checkout, and load this file again" >&2
    return 1
fi

LAB=$PWD
QUORATE_BIN=$(dirname "$(readlink -f "$(command -v quorate)")")
PATH=$QUORATE_BIN:$PATH

INITIAL_CLUSTER=etcd1=https://127.0.0.1:23801,etcd2=https://127.0.0.1:23802,etcd3=https://127.0.0.1:23803
export ETCDCTL_ENDPOINTS=https://127.0.0.1:23791,https://127.0.0.1:23792,https://127.0.0.1:23793
export ETCDCTL_CACERT=$LAB/pki/etcd1/ca.pem
export ETCDCTL_CERT=$LAB/pki/etcd1/client.pem ETCDCTL_KEY=$LAB/pki/etcd1/client-key.pem

# Selects the member (etcd1 to etcd9) that the next commands act on. It takes the place of logging in to its machine.
on() {
    # A wrong name is selected too, so that the next commands do not act on the previous member.
    [[ $1 == etcd[1-9] ]] || echo "unknown member '$1'; choose from etcd1 to etcd9" >&2
    NAME=$1
    CLIENT_URL=https://127.0.0.1:2379${NAME#etcd}
    PEER_URL=https://127.0.0.1:2380${NAME#etcd}
    DATA_DIR=$LAB/$NAME/data
    CONF=$LAB/$NAME/etcd.conf
    PROGRAM=$LAB/$NAME/etcd
    SSL_DIR=$LAB/pki/$NAME
    if [ -f "$CONF" ]; then
        ARCHIVE=$(. "$CONF" && echo "${ETCD_BACKUP_URL:-${ARCHIVE-}}")
    fi
}
on etcd1

# Creates the member's directory, with its settings and a link to the server program.
create_member() {
    mkdir -m 700 "$LAB/$NAME" "$DATA_DIR" && cp "$LAB/etcd.conf" "$CONF" && ln -s "$QUORATE_BIN/etcd" "$PROGRAM"
}

# Checks the command line too, because another process may have the ID of a member that has exited.
member_is_running() {
    [ -f "$LAB/$NAME/pid" ] && grep -qaF "$PROGRAM" "/proc/$(cat "$LAB/$NAME/pid")/cmdline" 2>/dev/null
}

stop_member() {
    if member_is_running; then
        kill "$(cat "$LAB/$NAME/pid")"
    fi
    while member_is_running; do sleep 0.1; done
}

# Does not wait, because a member becomes ready only when the cluster has quorum.
start_member() {
    member_is_running || (
        set -a
        . "$CONF"
        setsid "$PROGRAM" </dev/null >>"$LAB/$NAME/log" 2>&1 &
        echo $! >"$LAB/$NAME/pid"
    )
}

# Waits up to two minutes until the member serves a linearizable read.
wait_member() {
    local deadline=$((SECONDS + 120))
    until ETCDCTL_ENDPOINTS=$CLIENT_URL etcdctl get health >/dev/null 2>&1; do
        if ((SECONDS > deadline)); then
            echo "$NAME is not ready; read its log in $LAB/$NAME/log" >&2
            return 1
        fi
        sleep 0.3
    done
    echo "$NAME is ready"
}

# Reads the settings that `quorate member replace` prints, moves the member's old data aside, and starts it with them.
# Changes nothing unless the settings are complete and are for this member.
# deploy/systemd/operator.sh has the same function, because each script is installed as a single file.
join_member() {
    local line settings=
    while read -r line; do
        [[ $line == ETCD_* ]] && settings+=$line$'\n'
        [[ $line == ETCD_INITIAL_CLUSTER_STATE=* ]] && break
    done
    [ -n "$settings" ] || return 0
    if [[ $settings != "ETCD_NAME=\"$NAME\""$'\n'*ETCD_INITIAL_CLUSTER_STATE=* ]]; then
        echo "these settings are incomplete, or are not for $NAME; nothing was changed on this machine" >&2
        return 1
    fi
    stop_member || return
    if [ -d "$DATA_DIR/member" ]; then
        mv "$DATA_DIR/member" "$DATA_DIR.old-$(date +%s)" || return
    fi
    printf %s "$settings" >>"$CONF" && start_member
}
