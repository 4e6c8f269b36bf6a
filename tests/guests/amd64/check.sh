#!/bin/bash
# The first boot of the x86-64 guest deploys the shipped units. Then check.service reboots, and the second boot restores
# the backup and loads the member under a memory limit.
set -ex
export SYSTEMD_PAGER=
LIMIT=$((256 << 20))
PLAINTEXT_URL=http://127.0.0.1:2479  # for the load, because emulated encryption is slow
BACKUPS=/var/backups/etcd

agent_log() { journalctl --sync && journalctl -u quorate-backup -o cat "$@"; }
log() { journalctl --sync && journalctl -u etcd -o cat "$@"; }
trap '[ $? = 0 ] || { log -n 100; agent_log -n 100; }' EXIT

# Waits until the agent has logged a text during this boot.
wait_for_agent() {
    for _ in {1..100}; do
        agent_log --boot | grep "$1" && return
        sleep 3
    done
    return 1
}

install_backup_service() {
    recipient=$(. backup-key.sh)
    cp etcd1/* .
    . backup-install.sh
    install -d -o quorate-backup $BACKUPS
    sed -i "s|s3://BUCKET/etcd|$BACKUPS|; s/age1[.]*/$recipient/" /etc/quorate-backup/quorate-backup.conf
    . backup-start.sh
    wait_for_agent "verified the archive"  # in a child process, inside the sandbox
}

check_backup_service() {
    agent_log --boot=-1 | grep "stopped backing up"
    agent_log --boot=-1 | grep "quorate-backup.service: Deactivated successfully"
    wait_for_agent $'\tbacking up'
    busybox wget -qO- http://127.0.0.1:2384/metrics | grep -x "quorate_backup_active 1"
    systemctl stop quorate-backup
    ARCHIVE=$BACKUPS . backup-restore.sh | grep "Restored revision 2 .* 1 key"
    if agent_log | grep -E "Failed with result|internal error"; then exit 1; fi
}

first_boot() {
    . step-3.sh
    systemctl start etcd  # returns when the member has notified systemd
    . step-4.sh
    grep -q native__mypyc "/proc/$(systemctl show etcd -P MainPID)/maps"
    systemctl show etcd -P After | grep -qw remote-fs.target
    log | grep "following the machine's memory"
    install_backup_service
    etcdctl put written "before the reboot"
    until quorate backup list $BACKUPS | grep "^restorable .* to 2 "; do sleep 1; done

    systemctl set-property etcd MemoryMax=$LIMIT
    echo "ETCD_LISTEN_CLIENT_URLS=https://0.0.0.0:2379,$PLAINTEXT_URL" >>/etc/etcd/etcd.conf
}

second_boot() {
    . /etc/etcd/operator.sh
    systemctl is-active etcd
    log --boot=-1 | grep "received signal; shutting down"
    log --boot=-1 | grep "etcd.service: Deactivated successfully"
    test "$(etcdctl get written --print-value-only)" = "before the reboot"
    check_backup_service

    log --boot | grep "following the cgroup's memory limit.*$LIMIT"
    python overwrite.py $PLAINTEXT_URL $LIMIT
    events=/sys/fs/cgroup/system.slice/etcd.service/memory.events
    grep "^max [1-9]" $events  # the load has reached the limit
    grep -x "oom_kill 0" $events

    # A shell would expand the $, and keep the carriage return.
    printf '%s\r\n' 'ETCD_BACKUP_URL="/backups/a b"' ' AWS_SECRET_ACCESS_KEY = a$b&c=' >/etc/etcd/backup.env
    (. /etc/etcd/operator.sh && test "$ARCHIVE $(printenv AWS_SECRET_ACCESS_KEY)" = '/backups/a b a$b&c=')
    rm /etc/etcd/backup.env

    systemctl stop etcd
    if log | grep -E "Failed with result|internal error|mincore is not available|in pure Python"; then exit 1; fi
    echo "All checks in the guest passed."
    systemctl --force poweroff
}

if [ -e /etc/etcd ]; then second_boot; else first_boot; fi
