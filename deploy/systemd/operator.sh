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

# Prints the settings of a file as NAME=VALUE, each followed by a NUL. The rules are those of systemd's EnvironmentFile=,
# which differ from a shell's. Warns about lines that may not mean what they seem, but never shows a value.
read_environment_file() (
    LC_ALL=C file=$1 state=start line=1 first=1 previous='' eol=$'\r\n' blank=$' \t'
    warn() { echo "warning: $file:$first: $1" >&2; }
    finish() {
        [[ $state != plain || $previous != [\"\'] ]] || doubt=${doubt:-"ends with a quote, but has no opening quote"}
        state=start
        if [[ ! $name =~ ^([A-Za-z_][A-Za-z0-9_]*)[$blank]*$ ]]; then
            warn 'ignored, because the name is invalid; remove any "export", byte order mark or no-break space'
            return
        fi
        name=${BASH_REMATCH[1]}
        [[ $value != *[$'\x80'-$'\xff']* ]] || warn "$name is not ASCII; check for curly quotes and no-break spaces"
        [[ $value != \$[A-Za-z_]* && $value != *\$[{\(]* && $value != *[/_.-]\$[A-Z]* ]] ||
            warn "$name has a \$, which systemd does not expand"
        [[ $value != \~/* ]] || warn "$name has a ~, which systemd does not expand"
        [ -z "$doubt" ] || warn "$name $doubt"
        printf '%s=%s\0' "$name" "$value"
    }
    if IFS= read -rd '' _ <"$file"; then
        warn "the file is ignored, because it has NUL bytes; save it as UTF-8"
        return
    fi
    while IFS= read -rd '' -n 1 char; do
        # "open" is the start of a value, or the position after a closing quote. Only there can a quote begin.
        case $state:$char in
        start:[$blank$eol] | open:[$blank]) ;;
        start:[\#\;]) state=comment first=$line ;;
        start:*) state=name first=$line name=$char value='' spaces='' doubt='' ;;
        comment:[$eol])
            state=start
            [ "$previous" != \\ ] || warn "remove the final backslash: systemd before 254 also ignores the next line"
            ;;
        name:[$eol]) state=start && warn "ignored, because it is not NAME=VALUE" ;;
        name:=) state=open ;;
        name:*) name+=$char ;;
        open:[$eol] | plain:[$eol]) finish ;;
        open:\') state=single ;;
        open:\") state=double ;;
        open:\\ | plain:\\) state=escape value+=$spaces spaces='' ;;
        plain:[$blank]) spaces+=$char ;;
        open:* | plain:*)
            if [[ $previous$char == [$blank][\#\;] ]]; then
                doubt="includes the comment after it, as in systemd; move the comment to its own line"
            elif [[ $state == open && -n $value ]]; then
                doubt="includes text after its closing quote; check the quotes"
            elif [[ $char == = && ($value =~ [$blank][A-Z_]+$ || $line != "$first" && $value =~ _[A-Z]+$) ]]; then
                doubt="seems to include another setting; put each on its own line, without a final backslash"
            fi
            state=plain value+=$spaces$char spaces=''
            ;;
        escape:[$eol]) state=plain ;;
        escape:*) state=plain value+=$char doubt="loses a backslash; put the value in single quotes" ;;
        single:\' | double:\") state=open ;;
        double:\\) state=double_escape ;;
        single:* | double:*) value+=$char ;;
        double_escape:$'\n') state=double ;;
        double_escape:[\"\\\`\$]) state=double value+=$char ;;
        double_escape:*) state=double value+=\\$char ;;
        esac
        [[ $char != [$eol] || $previous$char == "$eol" ]] || line=$((line + 1))
        previous=$char
    done <"$file"
    case $state in
    name) warn "ignored, because it is not NAME=VALUE" ;;
    single | double*) doubt="has no closing quote, so it includes the rest of the file" && finish ;;
    open | plain | escape) finish ;;
    esac
)

# Sets ARCHIVE to the member's backup URL, and exports the store's credentials.
load_backup_settings() {
    local file setting
    for file in "$@"; do
        [ -e "$file" ] || continue
        if [ ! -r "$file" ]; then
            echo "warning: cannot read the backup settings in $file; load this script as root" >&2
            continue
        fi
        while IFS= read -rd '' setting; do
            case $setting in
            ETCD_BACKUP_URL=*) ARCHIVE=${setting#*=} ;;
            AWS_* | AZURE_* | GOOGLE_* | SSL_CERT_*) export "${setting?}" ;;
            esac
        done < <(read_environment_file "$file")
    done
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
