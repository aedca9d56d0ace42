# shellcheck shell=sh
# What Mainstay runs on a machine over SSH. It appends one call of a function.
set -eu
umask 022
data=/var/lib/mainstay
program=/usr/local/bin/mainstay
packaged=''
if [ -e /usr/lib/systemd/system/mainstay.service ]; then
    program=/usr/bin/mainstay
    packaged=yes
fi

sum() { sha256sum "$1" 2>/dev/null | cut -d ' ' -f 1; }
joined_as() { sed -n 's/.*"host":"\([a-z0-9_]*\)".*/\1/p' $data/agent/membership.json 2>/dev/null || true; }

facts() {
    echo "architecture=$(uname -m)"
    echo "libc=$(getconf GNU_LIBC_VERSION 2>/dev/null)"
    echo "systemd=$(ls -d /run/systemd/system 2>/dev/null)"
    echo "packaged=$packaged"
    echo "installed=$(sum $program)"
    echo "running=$(sum "/proc/$(systemctl show -P MainPID mainstay.service 2>/dev/null)/exe")"
    echo "nodes=$(find $data/agent/nodes -type f 2>/dev/null | head -n 1)"
    echo "host=$(joined_as)"
    echo "time=$(date +%s)"
}

etcd_facts() {
    for file in /usr/local/bin/etcd /usr/bin/etcd; do
        if [ -e $file ]; then
            $file --version 2>/dev/null | sed -n 's/^etcd Version: /installed=/p'
            break
        fi
    done
    if policy=$(LC_ALL=C apt-cache policy etcd-server 2>/dev/null); then
        echo "apt=yes"
        printf '%s\n' "$policy" | sed -n 's/^ *Candidate: \([0-9]\)/package=\1/p'
    fi
}

authorize() {
    umask 077
    mkdir -p ~/.ssh
    # The file may end without a line break.
    grep -qsF "$1" ~/.ssh/authorized_keys || printf '\nrestrict %s\n' "$1" >>~/.ssh/authorized_keys
}

# The value is the Base64 text of the key. Comments stay, and so do the file's owner and mode.
revoke() {
    [ ! -e ~/.ssh/authorized_keys ] || sed -i --follow-symlinks "/^[[:space:]]*#/b; \\,$1,d" ~/.ssh/authorized_keys
}

replace_host_key() {
    key=/etc/ssh/ssh_host_ed25519_key
    (umask 077 && printf '%s\n' "$1" >$key.new)
    ssh-keygen -y -f $key.new >$key.pub
    sync $key.new
    mv -f $key.new $key
    # The unit is ssh on Debian and Ubuntu, and sshd on Red Hat's family.
    systemctl try-reload-or-restart ssh.service || systemctl try-reload-or-restart sshd.service
}

prepare_upload() {
    mkdir -p ${program%/*}
    rm -f $program.new
}

replace_program() {
    trap 'rm -f $program.new' EXIT
    if [ "$(sum $program.new)" != "$1" ]; then
        echo "the copy of Mainstay is damaged"
        exit 1
    fi
    chmod 755 $program.new
    $program.new --version
    sync $program.new
    [ ! -e $program ] || ln -f $program $program.old
    mv -f $program.new $program
}

roll_back() {
    mv -f $program.old $program
    # The new program may have failed so often that systemd refuses another start.
    systemctl reset-failed mainstay.service 2>/dev/null || true
    restart
}

add_service() {
    [ -e /etc/default/mainstay ] || printf '%s' "$2" >/etc/default/mainstay
    printf '%s' "$1" >/etc/systemd/system/mainstay.service
    printf '%s' "$3" >/etc/systemd/system/mainstay-shutdown.service
    systemctl daemon-reload
}

join() {
    MAINSTAY_HOST_TOKEN=$2 $program agent join --data-dir $data --server "$1" --name "$3" ${4:+--address "$4" --nat}
}

restart() {
    systemctl enable --quiet mainstay.service
    systemctl restart mainstay.service
}

log() {
    lines=$(journalctl --quiet --no-pager --output cat --lines 30 --unit mainstay.service)
    { printf '%s\n' "$lines" | grep -E '^error: |ERROR' || printf '%s\n' "$lines"; } | tail -n 1
}

leave() {
    [ "$(joined_as)" = "$1" ] || return 0
    systemctl disable --now --quiet mainstay.service
    $program down --engines --data-dir $data
}
