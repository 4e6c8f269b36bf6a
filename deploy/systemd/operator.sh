# shellcheck shell=bash
# Variables and functions for the procedures in docs/, on a machine that runs one member under systemd.
# Load it as root with `. /etc/etcd/operator.sh`. Edit the variables if your names or paths differ.

QUORATE_BIN=/opt/quorate/bin
PATH=$QUORATE_BIN:$PATH

# The cluster. The client certificate must belong to a user with the root role if authentication is enabled.
INITIAL_CLUSTER=etcd1=https://etcd1:2380,etcd2=https://etcd2:2380,etcd3=https://etcd3:2380
SSL_DIR=/etc/etcd/ssl
export ETCDCTL_ENDPOINTS=https://etcd1:2379,https://etcd2:2379,https://etcd3:2379
export ETCDCTL_CACERT=$SSL_DIR/ca.pem ETCDCTL_CERT=$SSL_DIR/client.pem ETCDCTL_KEY=$SSL_DIR/client-key.pem

# The member on this machine.
NAME=$HOSTNAME
CLIENT_URL=https://$NAME:2379
PEER_URL=https://$NAME:2380
DATA_DIR=/var/lib/etcd
CONF=/etc/etcd/etcd.conf
PROGRAM=/usr/local/bin/etcd

# Sets ARCHIVE to the member's backup URL, and exports the store's credentials. systemd reads the files, as for the
# member, because its rules differ from a shell's.
load_backup_settings() {
    local setting
    while IFS= read -rd '' setting; do
        case $setting in
        ETCD_BACKUP_URL=*) ARCHIVE=${setting#*=} ;;
        AWS_* | AZURE_* | GOOGLE_* | SSL_CERT_*) export "${setting?}" ;;
        esac
    done < <(systemd-run --quiet --pipe --wait --collect --no-ask-password "${@/#/--property=EnvironmentFile=-}" \
        env -0 </dev/null || echo "warning: systemd did not read the backup settings; set ARCHIVE yourself" >&2)
}
load_backup_settings "$CONF" /etc/etcd/backup.env

stop_member() {
    systemctl stop etcd
}

# Does not wait, because a member becomes ready only when the cluster has quorum.
start_member() {
    systemctl start --no-block etcd
}

# Waits up to two minutes until the member serves a linearizable read.
wait_member() {
    local deadline=$((SECONDS + 120))
    until ETCDCTL_ENDPOINTS=$CLIENT_URL etcdctl get health >/dev/null 2>&1; do
        if ((SECONDS > deadline)); then
            echo "$NAME is not ready; read its log with: journalctl -u etcd" >&2
            return 1
        fi
        sleep 0.3
    done
    echo "$NAME is ready"
}

# Reads the settings that `quorate member replace` prints, moves the member's old data aside, and starts it with them.
# Changes nothing unless the settings are complete and are for this member.
# deploy/local/operator.sh has the same function, because each script is installed as a single file.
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
