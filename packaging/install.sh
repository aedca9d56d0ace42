#!/bin/sh
# Installs Mainstay from this folder, or upgrades it. Asks nothing.
#
#   ./install.sh                  as root to /usr/local, with a service; else to ~/.local, without one
#   ./install.sh --prefix DIR     to DIR/bin and DIR/share
#   ./install.sh --uninstall      removes what it installed; databases go on and data stays
set -eu

usage() {
    sed -n '2,/^set/{s/^# \{0,1\}//p}' "$0"
    exit "$1"
}
die() {
    echo "error: $*" >&2
    exit 1
}

root=false
prefix=${HOME:-}/.local
if [ "$(id -u)" = 0 ]; then
    root=true
    prefix=/usr/local
fi
uninstall=false
while [ $# -gt 0 ]; do
    case $1 in
    --prefix) [ $# -ge 2 ] || usage 2 >&2; prefix=$2; shift ;;
    --prefix=*) prefix=${1#*=} ;;
    --uninstall) uninstall=true ;;
    -h | --help) usage 0 ;;
    *) usage 2 >&2 ;;
    esac
    shift
done
case $prefix in
/*[!A-Za-z0-9/._+@-]*) die "the folder \"$prefix\" may have letters, digits and /._+@- only: systemd has to read it" ;;
/*) ;;
*) die "--prefix takes a whole path, such as /opt/mainstay" ;;
esac

program=$prefix/bin/mainstay
unit=/etc/systemd/system/mainstay.service
shutdown_unit=/etc/systemd/system/mainstay-shutdown.service
options=/etc/default/mainstay
systemd=false
if $root && [ -d /run/systemd/system ]; then
    systemd=true
fi

#STARTED#

# Beside the old file first: a program that runs is replaced and never written over.
put() {
    if ! { mkdir -p "${3%/*}" && cp "$2" "$3.new" && chmod "$1" "$3.new" && mv -f "$3.new" "$3"; }; then
        rm -f "$3.new"
        die "cannot write $3"
    fi
}

if $uninstall; then
    if $systemd && [ -f "$unit" ]; then
        systemctl disable --now --quiet mainstay.service
        # This stops no database: the unit acts only when the machine shuts down.
        [ ! -f "$shutdown_unit" ] || systemctl stop mainstay-shutdown.service
        rm -f "$unit" "$shutdown_unit" /etc/mainstay/installation.json
        rmdir /etc/mainstay 2>/dev/null || true
        systemctl daemon-reload
        echo "Removed the service."
    fi
    rm -f "$program" "$prefix/share/bash-completion/completions/mainstay" "$prefix/share/zsh/site-functions/_mainstay" \
        "$prefix/share/fish/vendor_completions.d/mainstay.fish" "$prefix"/share/man/man1/mainstay.1.gz "$prefix"/share/man/man1/mainstay-*.1.gz
    echo "Removed $program."
    if $root; then data=/var/lib/mainstay; else data=${XDG_DATA_HOME:-${HOME:-}/.local/share}/mainstay; fi
    if [ -d "$data" ]; then
        echo "Databases and their endpoints go on until this machine restarts. Their data and local backups stay in $data."
    fi
    exit 0
fi

cd "$(dirname "$0")"
[ -f SHA256SUMS ] || die "SHA256SUMS is missing; unpack the whole archive and run install.sh there"
sha256sum --check --quiet SHA256SUMS >&2 || die "the files are damaged; nothing was installed. Download the archive again"
./mainstay --version >/dev/null || die "this system cannot run the program; nothing was installed"
if $root && [ -e /usr/lib/systemd/system/mainstay.service ]; then
    die "Mainstay is installed as a package here; upgrade that, or remove it first: apt remove mainstay"
fi

put 755 mainstay "$program"
echo "Installed $program ($("$program" --version))."
if [ -d share ]; then
    find share -type f | while read -r file; do put 644 "$file" "$prefix/$file"; done
    echo "Installed completions and manual pages in $prefix/share."
fi

if ! $systemd; then
    if $root; then why="this system does not run systemd"; else why="a service needs root"; fi
    echo "No service was made: $why. Start Mainstay yourself: $program up"
    exit 0
fi

[ -e "$options" ] || put 644 mainstay.default "$options"
sed "s|^ExecStart=/usr/bin/mainstay |ExecStart=$program |" mainstay.service >mainstay.service.new
put 644 mainstay.service.new "$unit"
sed "/^ExecStop=/s| /usr/bin/mainstay | $program |" mainstay-shutdown.service >mainstay.service.new
put 644 mainstay.service.new "$shutdown_unit"
rm -f mainstay.service.new
systemctl daemon-reload
systemctl enable --quiet mainstay.service
echo "Installed the service mainstay; its options are in $options."
take_over "$program"
systemctl restart mainstay.service
say_how_it_started
