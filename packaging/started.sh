# shellcheck shell=sh
# A Mainstay that was started by hand gives way to the service; its databases go on.
take_over() {
    data=/var/lib/mainstay
    if [ ! -e $data/lock ] || systemctl --quiet is-active mainstay.service || flock --nonblock $data/lock true; then
        return
    fi
    if told=$("$1" down --data-dir $data 2>&1); then
        echo "Stopped the Mainstay that ran on $data; the service takes its databases over."
    else
        echo "$told"
    fi
}

# What Mainstay has written since its last start.
log() {
    start=$(systemctl show -p InvocationID mainstay.service)
    journalctl -q -o cat -u mainstay.service "_SYSTEMD_INVOCATION_ID=${start#*=}"
}

# Waits until the service has started, and says where it is or why it is not there.
say_how_it_started() {
    line=''
    left=30
    while [ -z "$line" ] && [ "$left" -gt 0 ]; do
        sleep 1
        left=$((left - 1))
        line=$(log | grep -m 1 -E '^(Mainstay is running at|Mainstay is running as|Mainstay waits|error:) ') || true
    done
    case $line in
    "Mainstay is running as "* | "Mainstay waits for its data: "*) echo "$line" ;;
    Mainstay*)
        line=${line#Mainstay is running at }
        echo "Mainstay runs. Its dashboard: ${line%% *}"
        if log | grep -q '/welcome#'; then
            echo "To set up its administrator, open the link that this command prints (as root): mainstay user first-link"
        fi
        ;;
    error:*)
        echo "Mainstay is installed but does not start: ${line#error: }"
        echo "It tries again every 2 seconds. Its options are in /etc/default/mainstay; after a change run: systemctl restart mainstay"
        ;;
    *) echo "Mainstay is installed and has not started yet. Its log: journalctl -u mainstay" ;;
    esac
}
