# shellcheck shell=bash
# Variables and functions for the procedures in docs/, on a node that runs one member as a static pod.
# Load it as root with `. /etc/etcd/operator.sh`. docs/deploy/static-pods.md says how to install it.

# Edit this line to list all voters. kubeadm's manifests list only some, so it cannot be read from there.
INITIAL_CLUSTER=master1=https://192.0.2.1:2380,master2=https://192.0.2.2:2380,master3=https://192.0.2.3:2380

MANIFESTS=/etc/kubernetes/manifests
STOPPED=/etc/kubernetes/stopped  # holds the manifests while the member is stopped
SSL_DIR=/etc/kubernetes/pki/etcd
IMAGE_ROOT=/opt/quorate-image

INITIAL_CLUSTER=${INITIAL_CLUSTER//[[:space:]]/}
ETCDCTL_ENDPOINTS=$(sed -E 's/[^,=]*=//g; s/:2380(,|$)/:2379\1/g' <<<"$INITIAL_CLUSTER")
export ETCDCTL_ENDPOINTS ETCDCTL_CACERT=$SSL_DIR/ca.crt
export ETCDCTL_CERT=$SSL_DIR/healthcheck-client.crt ETCDCTL_KEY=$SSL_DIR/healthcheck-client.key

# Runs a command of the image on the node's files, so that it needs neither Python nor a running pod. The system
# directories are the image's. They are read-only, so that no output ends up there unnoticed.
in_image() {
    if [ ! -d "$IMAGE_ROOT/opt/quorate" ]; then
        echo "$IMAGE_ROOT has no copy of Quorate's image; see docs/deploy/static-pods.md" >&2
        return 1
    fi
    # shellcheck disable=SC2016
    unshare --mount bash -ec '
        mount --bind "$0" "$0"
        for path in /* /opt/* /etc/{etcd,kubernetes}; do
            case $path in /bin | /etc | /lib | /lib*[0-9] | /opt | /opt/quorate | /sbin | /usr | "$0") continue ;; esac
            if [ -d "$path" ]; then mkdir -p "$0$path"; mount --rbind "$path" "$0$path"; fi
        done
        for path in /etc/{hosts,resolv.conf,localtime}; do
            [ ! -L "$0$path" ] || rm -f "$0$path"
            if [ -f "$path" ]; then touch "$0$path"; mount --bind "$path" "$0$path"; fi
        done
        mount -o remount,bind,ro "$0"
        [ -d "$0$PWD" ] || cd /
        exec chroot "$0" /usr/bin/env -C "$PWD" PATH=/opt/quorate/bin:/usr/bin LC_ALL=C.UTF-8 "$@"' "$IMAGE_ROOT" "$@"
}
unalias etcdctl etcdutl quorate 2>/dev/null || true
etcdctl() { in_image etcdctl "$@"; }
etcdutl() { in_image etcdutl "$@"; }
quorate() { in_image quorate "$@"; }

# Sets the variables that describe this node's member, from the manifests. Fails if they are ambiguous.
read_manifests() {
    local settings
    settings=$(in_image python - "$MANIFESTS" "$STOPPED" <<'END'
import contextlib, pathlib, shlex, sys, yaml

def pod(name):
    for path in (pathlib.Path(folder, name) for folder in sys.argv[1:]):
        if path.exists():
            try:
                return yaml.safe_load(path.read_bytes())
            except yaml.YAMLError as error:
                sys.exit(f"{path}: {error}")

for path in pathlib.Path(sys.argv[1]).glob("[!.]*"):
    with contextlib.suppress(OSError, LookupError, TypeError, yaml.YAMLError):  # it is no pod
        name = yaml.safe_load(path.read_bytes())["metadata"]["name"]
        if name in ("etcd", "kube-apiserver") and path.name != f"{name}.yaml":
            sys.exit(f"the kubelet can run {path} instead of {name}.yaml; move it out of that directory")

spec = (pod("etcd.yaml") or sys.exit(f"{sys.argv[1]} has no etcd.yaml; load this script again when it has"))["spec"]
etcd = spec["containers"][0]
variables = {each["name"]: each.get("value", "") for each in etcd.get("env") or []}
flags = dict(str(word).lstrip("-").partition("=")[::2] for word in etcd.get("command", []) + etcd.get("args", []))

def flag(name):
    return flags.get(name) or sys.exit(f"the command in etcd.yaml needs an item of the form --{name}=VALUE")

def on_node(path):
    volumes = {each["name"]: each.get("hostPath", {}).get("path") for each in spec["volumes"]}
    for mount in sorted(etcd["volumeMounts"], key=lambda each: each["mountPath"], reverse=True):
        if volumes[mount["name"]] and pathlib.Path(path).is_relative_to(mount["mountPath"]):
            return str(volumes[mount["name"]] / pathlib.Path(path).relative_to(mount["mountPath"]))
    return path

annotations = (pod("kube-apiserver.yaml") or {}).get("metadata", {}).get("annotations", {})
for name, value in {
    "NAME": flag("name"),
    "CLIENT_URL": flag("advertise-client-urls").split(",")[0],
    "PEER_URL": flag("initial-advertise-peer-urls"),
    "DATA_DIR": on_node(flag("data-dir")),
    "INITIAL_STATE": flags.get("initial-cluster-state") or variables.get("ETCD_INITIAL_CLUSTER_STATE", ""),
    "BACKUP_URL": on_node(flags.get("backup-url") or variables.get("ETCD_BACKUP_URL", "")),
    "API_SERVER": annotations.get("kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint", ""),
}.items():
    print(f"{name}={shlex.quote(value)}")
END
    ) || return
    eval "$settings"
    [[ ,$INITIAL_CLUSTER, == *",$NAME=$PEER_URL,"* ]] ||
        echo "warning: INITIAL_CLUSTER lacks this member, $NAME=$PEER_URL; edit ${BASH_SOURCE[0]}" >&2
}

# wait_until MESSAGE COMMAND...: repeats a command until it succeeds. After five minutes, prints the message and fails.
wait_until() {
    local deadline=$((SECONDS + 300))
    until "${@:2}" >/dev/null 2>&1; do
        if ((SECONDS > deadline)); then
            echo "$1" >&2
            return 1
        fi
        sleep 1
    done
}

no_process() {
    pgrep -f -- "$1"
    [ $? = 1 ]
}

# stop_pod NAME PATTERN: moves a manifest away, and waits until no command line matches the pattern.
stop_pod() {
    [ ! -e "$MANIFESTS/$1.yaml" ] || { mkdir -p "$STOPPED" && mv -f "$MANIFESTS/$1.yaml" "$STOPPED/"; } || return
    wait_until "$1 still runs; check that the kubelet runs" no_process "$2"
}

# kubeadm's API server uses only this node's member, and would let requests hang without it. So it is stopped first.
stop_member() {
    read_manifests || return
    [ -z "$API_SERVER" ] || stop_pod kube-apiserver "^kube-apiserver .*--etcd-cafile=$SSL_DIR/" || return
    # Other programs, even a second etcd, can have the node's name too, but not the member's peer port.
    local name=" --?name=$NAME" port=" --?initial-advertise-peer-urls=[^ ]*:${PEER_URL##*:}"
    stop_pod etcd "($name( .*)?$port|$port( .*)?$name)( |$)"
}

# Does not wait, because a member becomes ready only when the cluster has quorum.
start_member() {
    local file
    read_manifests || return
    if [[ ! -d $DATA_DIR/member && $INITIAL_STATE != existing ]]; then
        echo "$NAME was not started: $DATA_DIR has no data, so it would form a new, empty cluster." \
            "Restore or replace its data; see docs/recover/kubeadm-recovery.md" >&2
        return 1
    fi
    for file in etcd.yaml ${API_SERVER:+kube-apiserver.yaml}; do
        [ -e "$MANIFESTS/$file" ] || mv "$STOPPED/$file" "$MANIFESTS/" || return
    done
}

# Waits until the member serves a linearizable read, and the node's API server is ready.
wait_member() {
    if [ ! -e "$MANIFESTS/etcd.yaml" ]; then
        echo "$NAME is stopped; correct any error above, and run start_member" >&2
        return 1
    fi
    ETCDCTL_ENDPOINTS=$CLIENT_URL wait_until \
        "$NAME is not ready; read /var/log/pods/kube-system_etcd-*/etcd/*.log, and journalctl -u kubelet" \
        etcdctl get health || return
    [ -z "$API_SERVER" ] || wait_until "the API server is not ready; read /var/log/pods/*_kube-apiserver-*/*/*.log" \
        kubectl --kubeconfig=/etc/kubernetes/admin.conf --server="https://$API_SERVER" --request-timeout=5s \
        get --raw=/readyz || return
    echo "$NAME is ready"
}

# Fails unless every voter is healthy. `etcdctl endpoint health --cluster` would fail on any learner, such as a standby.
# The voters come from the member list, because INITIAL_CLUSTER may be out of date.
check_voters() {
    local members id name urls learner voters=
    members=$(ETCDCTL_WRITE_OUT=simple etcdctl member list) || return
    while IFS='|' read -r id _ name _ urls learner; do
        if [ "$learner" = true ]; then
            echo "${name:-$id} is a learner, and is not checked"
        elif [ -z "$urls" ]; then
            echo "voter ${name:-$id} has never started; start it or remove it" >&2
            return 1
        else
            voters+=,$urls
        fi
    done <<<"${members//, /|}"
    ETCDCTL_ENDPOINTS=${voters#,} etcdctl endpoint health
}

# Restarts the member with another image. The old process has exited when this returns, so wait_member tests the new one.
change_image() {
    if [[ ! $* =~ ^[[:alnum:]][[:alnum:]._/:@-]*[[:alnum:]]$ ]]; then
        echo "usage: change_image REPOSITORY:TAG" >&2
        return 2
    fi
    if ! { ctr --namespace=k8s.io images list -q | grep -xF "$1" || crictl inspecti "$1"; } >/dev/null 2>&1; then
        echo "this node has no image $1; check the name, and import or pull the image first" >&2
        return 1
    fi
    stop_member && sed -i -E "0,/^([ -]*image:) .*/s||\1 $1|" "$STOPPED/etcd.yaml" && start_member
}

# Reads the settings that `quorate member replace` prints, moves the member's old data aside, and starts it with them.
# Changes nothing unless the settings are complete and are for this member.
join_member() {
    local line settings=
    while read -r line; do
        [[ $line == ETCD_* ]] && settings+=$line$'\n'
        [[ $line == ETCD_INITIAL_CLUSTER_STATE=* ]] && break
    done
    [ -n "$settings" ] || return 0
    if [[ $settings != "ETCD_NAME=\"$NAME\""$'\n'*ETCD_INITIAL_CLUSTER=\"*ETCD_INITIAL_CLUSTER_STATE=* ]]; then
        echo "these settings are incomplete, or are not for $NAME; nothing was changed on this machine" >&2
        return 1
    fi
    stop_member || return
    local members=${settings#*ETCD_INITIAL_CLUSTER=\"}
    members=${members%%\"*}
    sed -i -E -e '/^ *- .?--initial-cluster-state=/d' \
        -e "s|^( *- ).?--initial-cluster=.*|\1--initial-cluster=$members\n\1--initial-cluster-state=existing|" \
        "$STOPPED/etcd.yaml" || return
    if [ -d "$DATA_DIR/member" ]; then
        mv "$DATA_DIR/member" "$DATA_DIR.old-$(date +%s)" || return
    fi
    start_member
}

read_manifests && ARCHIVE=${BACKUP_URL:-${ARCHIVE:-}}
