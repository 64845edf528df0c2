#!/bin/sh
# Makes Farm look like SafeKit to the scripts of an imported module. `farmctl module import` wrote this file.
#
# It is the wrapper through which Farm runs the scripts, the safekit command, the helpers in $SAFEBIN, and the program of some checks.
# Its settings are the variables SAFEKIT_... in module.toml. Its own variables begin with sk_, so that they hide none of the module's.

sk_helpers='boundcmd exitcode gencron logI18nMSG processtree sleep xpathGet'

sk_fail() {
    echo "safekit: $*" >&2
    exit 1
}

sk_farm() { "${FARM_CTL:-farmctl}" "$@"; }

# The environment of scripts

sk_install() {
    mkdir -p "$SAFEBIN" "$SAFE/classes" "$SAFE/resources" "$SAFE/modules" "$SAFE/private/modules" "$SAFEVAR/modules" || exit
    # A copy, because an application may call it after its revision was deleted.
    cp "$FARM_BIN/safekit" "$SAFE/safekit.$$" && chmod 755 "$SAFE/safekit.$$" && mv -f "$SAFE/safekit.$$" "$SAFE/safekit" || exit
    for sk_name in $sk_helpers; do ln -sfn ../../safekit "$SAFEBIN/$sk_name"; done
    [ -p "$SAFE/idle" ] || mkfifo -m 600 "$SAFE/idle" 2>/dev/null
    ln -sfn "$FARM_VAR" "$SAFEVAR/modules/$SAFEMODULE"
    ln -sfn "$FARM_ETC" "$SAFE/private/modules/$SAFEMODULE"
    ln -sfn "$FARM_ETC" "$SAFE/modules/$SAFEMODULE"
}

# Sets sk_text to $1, with the variables replaced that depend on the server.
sk_expand() {
    sk_text=$1
    for sk_name in SAFE SAFEBIN SAFEUSERBIN SAFEUSERCONF SAFEVAR SAFEUSERVAR HOSTNAME; do
        case $sk_text in *"%$sk_name%"*) ;; *) continue ;; esac
        if [ "$sk_name" = HOSTNAME ]; then sk_value=$(uname -n); else eval "sk_value=\$$sk_name"; fi
        while case $sk_text in *"%$sk_name%"*) ;; *) false ;; esac do
            sk_text=${sk_text%%"%$sk_name%"*}$sk_value${sk_text#*"%$sk_name%"}
        done
    done
}

sk_enter() {
    [ -n "${FARM_VAR:-}" ] || sk_fail "only Farm can run a script of the module"
    export SAFE="$FARM_VAR/.safekit" SAFEMODULE="${SAFEKIT_MODULE:-$FARM_MODULE}"
    export SAFEBIN="$SAFE/private/bin" SAFEVAR="$SAFE/var"
    export SAFEUSERBIN="$FARM_BIN" SAFEUSERCONF="$FARM_ETC/conf" SAFEUSERVAR="$FARM_VAR"
    for sk_variable in ${SAFEKIT_EXPAND:-}; do
        eval "sk_expand \"\$$sk_variable\"; export $sk_variable=\"\$sk_text\""
    done
    export PATH="$SAFE:$PATH"
    # Farm's LC_ALL would override the LANG of a script.
    if [ "${LC_ALL:-}" = C.UTF-8 ]; then
        unset LC_ALL
        export LANG="${LANG:-C.UTF-8}"
    fi
    [ "$(readlink "$SAFE/modules/$SAFEMODULE")" = "$FARM_ETC" ] || sk_install
}

# Sets sk_text to the path of a checker or handler.
sk_locate() {
    sk_expand "$1"
    case $sk_text in /*) ;; *) sk_text=$FARM_BIN/$sk_text ;; esac
}

# The life cycle

# Runs those of the scripts in $1 that exist. SafeKit ignores their exit codes: a script that fails calls `safekit stop`.
sk_run() {
    sk_scripts=$1
    shift
    for sk_script in $sk_scripts; do
        [ -f "$FARM_BIN/$sk_script" ] || continue
        "$FARM_BIN/$sk_script" "$@"
        sk_code=$?
        case $sk_code in
        0) ;;
        126 | 127) sk_farm script error "$sk_script exited with $sk_code: its interpreter or a program that it calls is missing" ;;
        *) echo "$sk_script exited with $sk_code; as in SafeKit, that has no effect" ;;
        esac
    done
}

sk_prepare() {
    read -r sk_uptime _ </proc/uptime
    sk_delay=$((${SAFEKIT_BOOT_DELAY:-0} - ${sk_uptime%.*}))
    if [ "$sk_delay" -gt 0 ]; then
        echo "waiting $sk_delay s for boot_delay"
        sleep "$sk_delay"
    fi
    rm -f "$SAFE"/classes/*
    [ "$(readlink "$SAFE/configured")" != "$FARM_ETC" ] || return 0
    for sk_script in config postconfig; do
        [ -f "$FARM_BIN/$sk_script" ] || continue
        "$FARM_BIN/$sk_script" STOP STOP start && continue
        sk_farm script error "$sk_script exited with $?, so the module is not configured on this server"
        sk_farm script stop
        exit 1
    done
    ln -sfn "$FARM_ETC" "$SAFE/configured"
}

# A new farmd adopts an application only if its control group has a process, and many scripts only start systemd units.
sk_stay() {
    echo "${FARM_CGROUP:-}" >"$SAFE/cgroup"
    (cd / && exec sh -c 'read -r _' safekit <>"$SAFE/idle" >/dev/null 2>&1) &
}

# One step of Farm can be several scripts of SafeKit.
sk_step() {
    sk_list=$1
    shift
    sk_from=$1 sk_to=$2
    [ "$1" != force ] || sk_from=$2 sk_to=$3
    case $sk_list in prestart) sk_prepare ;; start_*) sk_stay ;; esac
    case ${SAFEKIT_MODE:-farm}:$sk_list:$sk_from:$sk_to in
    farm:start_both:* | mirror:start_prim:*:ALONE) sk_list='start_both start_prim start_sec' ;;
    farm:stop_both:* | mirror:stop_prim:ALONE:*) sk_list='stop_sec stop_prim stop_both' ;;
    mirror:start_prim:*) sk_list='start_both start_prim' ;;
    mirror:stop_prim:*) sk_list='stop_prim stop_both' ;;
    mirror:start_second:*) sk_list='start_both start_second start_sec' ;;
    mirror:stop_second:*) sk_list='stop_sec stop_second stop_both' ;;
    mirror:transition:PRIM:ALONE) sk_list='transition start_sec' ;;
    mirror:transition:ALONE:PRIM) sk_list='stop_sec transition' ;;
    standby:start_second:*) sk_list='start_second start_sec' ;;
    standby:stop_second:*) sk_list='stop_sec stop_second' ;;
    esac
    sk_run "$sk_list" "$@"
    case $sk_list in start_*) (sk_resume) ;; esac
    exit 0
}

# Processes

# Prints the processes that match sk_command (exactly), sk_nameregex and sk_argregex.
sk_processes() {
    if [ -n "$sk_command" ]; then
        grep -lsxF -e "$(printf %.15s "$sk_command")" /proc/[0-9]*/comm
    else
        grep -lsE -e "${sk_nameregex:-.}" /proc/[0-9]*/comm
    fi | while IFS=/ read -r _ _ sk_pid _; do
        # A zombie and a thread of the kernel have no command line.
        sk_line=$(tr '\0' ' ' 2>/dev/null <"/proc/$sk_pid/cmdline")
        # This program and Farm's log writers have the name of the module in their arguments.
        case $sk_line in '' | "/bin/sh $0 "* | '/bin/sh /'*'/safekit '* | *'/farmd applog '*) continue ;; esac
        if printf '%s\n' "${sk_line% }" | grep -qE -e "${sk_argregex:-.}"; then echo "$sk_pid"; fi
    done
}

sk_with_descendants() {
    for sk_pid; do
        echo "$sk_pid"
        # shellcheck disable=SC2046 # one argument for each number
        sk_with_descendants $(grep -lsE "^PPid:[[:space:]]+$sk_pid\$" /proc/[0-9]*/status | cut -d / -f 3)
    done
}

# Lists the processes, and sends them the signal $1 unless that is `test`.
sk_signal() {
    sk_level=$1
    shift
    for sk_pid; do
        echo "$sk_pid $(tr '\0' ' ' 2>/dev/null <"/proc/$sk_pid/cmdline")"
        [ "$sk_level" = test ] || kill "-$sk_level" "$sk_pid" 2>/dev/null
    done
    return 0
}

sk_is_missing() {
    [ -z "$sk_class" ] || [ -e "$SAFE/classes/$sk_class" ] || return 1
    if [ -n "$sk_unit" ]; then
        sk_why="$sk_unit is not active"
        ! systemctl is-active --quiet -- "$sk_unit"
        return
    fi
    sk_count=$(sk_processes | wc -l)
    sk_why="$sk_count processes $sk_command$sk_nameregex run"
    [ "$sk_count" -lt "${sk_atleast:-1}" ] || [ "$sk_count" -gt "${sk_atmax:-$sk_count}" ]
}

# What a handler starts belongs to the application, and must outlive this check.
sk_handle() {
    sk_locate "$sk_handler"
    sk_farm script log "$sk_why: running $sk_handler"
    sk_why="$sk_why, and $sk_handler failed"
    read -r sk_cgroup <"$SAFE/cgroup"
    # shellcheck disable=SC2016 # for the inner shell
    setsid -w sh -c 'echo 0 >"$1/cgroup.procs" && "$2"' safekit "$sk_cgroup" "$sk_text"
}

# A <proc> with its own class or handler.
sk_watch() {
    sk_farm script set "$sk_target" up && sk_told=up
    sleep "${sk_delay:-0}"
    while sleep "${sk_polltimer:-30}"; do
        sk_state=up
        if sk_is_missing && [ "$(sk_farm script state "$sk_target")" != off ]; then
            { [ -n "$sk_handler" ] && sk_handle; } || sk_state=down
        fi
        [ "$sk_state" = "${sk_told:-}" ] || { sk_farm script set "$sk_target" "$sk_state" "$sk_why" && sk_told=$sk_state; }
    done
}

# Addresses

sk_has_address() {
    [ -n "$(ip -o address show to "$1")" ] || { echo "no interface has the address $1" && exit 1; }
}

# The address is that of one server, or of the network, so each server takes its interface in that subnet.
sk_has_link() {
    ip -o address show | {
        while read -r _ sk_link _ sk_own _; do
            [ "$sk_link" != lo ] || [ "${sk_own%/*}" = "$1" ] || continue
            ip -o address show dev "$sk_link" to "$1/${sk_own#*/}" 2>/dev/null | grep -qF " $sk_own " || continue
            ip -o link show dev "$sk_link" | grep -q LOWER_UP && exit 0
            echo "$sk_link is down" && exit 1
        done
        echo "no interface is in the subnet of $1" && exit 1
    }
}

# The helpers in $SAFEBIN

sk_gencron() {
    [ $# -ge 3 ] || sk_fail "usage: gencron add|del USER all|COMMAND -c COMMENT"
    sk_table=$(crontab -u "$2" -l) || exit
    printf '%s\n' "$sk_table" | sk_verb=$1 sk_command=$3 sk_mark="#${5:-SafeKit} " awk '
        BEGIN { mark = ENVIRON["sk_mark"]; command = ENVIRON["sk_command"]; verb = ENVIRON["sk_verb"] }
        {
            marked = index($0, mark) == 1
            entry = marked ? substr($0, length(mark) + 1) : $0
            meant = entry ~ /^[ \t]*[0-9*@]/ && (command == "all" || index(entry, command))
            print (!meant ? $0 : verb == "del" ? mark entry : entry)
        }' | crontab -u "$2" -
}

sk_helper() {
    sk_name=$1
    shift
    case $sk_name in
    boundcmd)
        timeout -k 1 "$@"
        sk_code=$?
        case $sk_code in 124 | 137) exit 2 ;; *) exit "$sk_code" ;; esac
        ;;
    exitcode) exit "${1:-0}" ;;
    gencron) sk_gencron "$@" ;;
    logI18nMSG) sk_farm script log -- "$*" ;;
    processtree)
        sk_command=${2:-} sk_argregex=${3:-} sk_nameregex=''
        [ "$sk_command" != all ] || sk_command=''
        case ${1:-}:$sk_command$sk_argregex in
        list:*) sk_level='test' ;;
        kill:?*) sk_level=KILL ;;
        *) sk_fail "usage: processtree list|kill NAME|all [REGEX]" ;;
        esac
        # shellcheck disable=SC2046
        sk_signal "$sk_level" $(sk_with_descendants $(sk_processes) | grep -vx $$ | sort -un)
        ;;
    sleep) PATH=/usr/bin:/bin exec sleep "$@" ;;
    xpathGet)
        sk_name=$(printf '%s\n' "${1:-}" | sed -n "s|^.*/var\[@name=['\"]\([A-Za-z_][A-Za-z0-9_]*\)['\"]\]/@value\$|\1|p")
        [ -n "$sk_name" ] || sk_fail "xpathGet can only read the value of a <var>"
        printenv "$sk_name"
        ;;
    /*) exec "$sk_name" "$@" ;;
    *) sk_fail "-r $sk_name has no equivalent in Farm" ;;
    esac
}

# The safekit command

# Sets sk_target to the name in Farm of the resource $1, or to nothing.
sk_find() {
    sk_resource=$(printf %s "$1" | LC_ALL=C tr -c 'A-Za-z0-9.-' _) sk_target=''
    for sk_pair in ${SAFEKIT_RESOURCES:-}; do
        [ "${sk_pair%=*}" != "$sk_resource" ] || sk_target=${sk_pair#*=}
    done
}

sk_options() {
    sk_verb='' sk_words='' sk_module=$FARM_MODULE sk_identity='' sk_resource='' sk_target='' sk_value='' sk_flag=''
    sk_command='' sk_nameregex='' sk_argregex='' sk_unit='' sk_class='' sk_handler='' sk_level='' sk_atleast='' sk_atmax=''
    while [ $# -gt 0 ]; do
        case $sk_verb:$1 in
        *:-m)
            [ "${2:-}" = "$SAFEMODULE" ] || sk_module=$(printf %s "${2:-}" | tr '[:upper:]' '[:lower:]' | tr -c 'a-z0-9' -)
            ;;
        print?:*) sk_words="${sk_words:+$sk_words }$1" && shift && continue ;;
        *:-i) sk_identity=${2:-} ;;
        *:-r) sk_find "${2:-}" ;;
        set:-v) sk_value=${2:-} ;;
        *)
            case $1 in
            -name=*) sk_command=${1#*=} ;;
            -nameregex=* | -argregex=* | -unit=* | -class=* | -handler=* | -level=* | -atleast=* | -atmax=* | -delay=* | -polltimer=* | -target=*)
                sk_name=${1%%=*}
                eval "sk_${sk_name#-}=\${1#*=}"
                ;;
            -H) sk_fail "-H has no equivalent in Farm; farmctl has --node" ;;
            -*) sk_flag=$1 ;;
            *) if [ -z "$sk_verb" ]; then sk_verb=$1; else sk_words="${sk_words:+$sk_words }$1"; fi ;;
            esac
            shift && continue
            ;;
        esac
        [ $# -ge 2 ] || sk_fail "$1 needs a value"
        shift 2
    done
}

sk_own_module() { [ "$sk_module" = "$FARM_MODULE" ] || sk_fail "$sk_verb -m $sk_module has no equivalent in Farm"; }

sk_read_state() {
    sk_state=$(sk_farm script state --module "$sk_module") || exit
    sk_place=${sk_state% *}
}

sk_control() {
    if [ "$sk_module" != "$FARM_MODULE" ]; then
        sk_farm module "$1" "$sk_module" --node "$FARM_NODE" --no-drain
    else
        # Without -i, SafeKit takes the command for that of an administrator.
        [ -n "$sk_identity" ] || sk_farm script resetloop
        sk_farm script "$1"
    fi
}

# Disables or enables the processes (errd) or the checkers (checker) on this server.
sk_switch() {
    for sk_pair in ${SAFEKIT_RESOURCES:-}; do
        case $sk_verb:$sk_pair in checker:proc.*) ;; errd:proc.* | checker:*)
            sk_farm checker "$1" "$FARM_MODULE" "${sk_pair#*=}" --node "$FARM_NODE" || exit
            ;;
        esac
    done
}

# SafeKit enables its own classes again after every start script.
sk_resume() {
    [ -e "$SAFE/paused" ] || return 0
    sk_verb=errd
    sk_switch on && rm "$SAFE/paused"
}

sk_watching() {
    sk_own_module
    sk_class=$(printf %s "${sk_words#* }" | LC_ALL=C tr -c 'A-Za-z0-9.-' _)
    case $sk_words in
    off | suspend) sk_switch off ;;
    on | resume) sk_switch on ;;
    *' prim' | *' both' | *' pre' | *' second' | *' sec')
        if [ "${sk_words% *}" = disable ]; then sk_switch off && : >"$SAFE/paused"; else sk_resume; fi
        ;;
    'enable '*) : >"$SAFE/classes/$sk_class" ;;
    'disable '*) rm -f "$SAFE/classes/$sk_class" ;;
    *) sk_fail "$sk_verb $sk_words has no equivalent in Farm" ;;
    esac
}

sk_set() {
    sk_own_module
    if [ -z "$sk_resource" ] || [ -z "$sk_value" ]; then sk_fail "usage: safekit set -r RESOURCE -v up|down"; fi
    case $sk_target:$sk_value in
    :*) printf '%s\n' "$sk_value" >"$SAFE/resources/$sk_resource" ;;
    *:up | *:down) sk_farm script set "$sk_target" "$sk_value" "${sk_identity:-a script} has set $sk_resource to $sk_value" ;;
    *) sk_farm script set "$sk_target" unknown "${sk_identity:-a script} has set $sk_resource to $sk_value" ;;
    esac
}

sk_get() {
    if [ "$sk_resource" = state.local ]; then
        sk_read_state && echo "$sk_place"
    elif sk_own_module && [ -n "$sk_target" ]; then
        sk_state=$(sk_farm script state "$sk_target") || exit
        if [ "$sk_state" = off ]; then echo up; else echo "$sk_state"; fi
    else
        cat "$SAFE/resources/$sk_resource" 2>/dev/null || sk_fail "there is no resource $sk_resource"
    fi
}

sk_show_state() {
    sk_read_state
    if [ "$sk_flag" = -lq ]; then
        echo "$sk_place"
        case $sk_place in STOP) exit 0 ;; WAIT) exit 1 ;; PRIM) exit 3 ;; SECOND) exit 4 ;; *) exit 2 ;; esac
    fi
    echo "Local ($FARM_NODE) : $sk_place (${sk_state#* })"
    [ "$sk_flag" = -v ] && [ "$sk_module" = "$FARM_MODULE" ] || return 0
    for sk_pair in ${SAFEKIT_RESOURCES:-}; do
        echo "${sk_pair%=*} $(sk_farm script state "${sk_pair#*=}")"
    done
}

sk_wait() {
    while sk_read_state; do
        case $sk_verb:$sk_state in
        waitstart:*' ready' | waitstop:STOP*) exit 0 ;;
        waitstart:STOP*) sk_fail "$sk_module is stopped" ;;
        waitstate:*' transient') ;;
        waitstate:"$sk_words "*) exit 0 ;;
        esac
        sleep 0.2
    done
}

sk_safekit() {
    sk_options "$@"
    case $sk_verb in
    printi | printw) sk_farm script log -- "$sk_words" ;;
    printe) sk_farm script error -- "$sk_words" ;;
    stop | forcestop) sk_control stop ;;
    restart | stopstart) sk_control "$sk_verb" ;;
    start) sk_farm module start "$sk_module" --node "$FARM_NODE" ;;
    swap) sk_farm module swap "$sk_module" ;;
    incloop | checkloop | resetloop) sk_own_module && sk_farm script "$sk_verb" ;;
    waitstart | waitstop | waitstate) sk_wait ;;
    state) sk_show_state ;;
    set) sk_set ;;
    get) sk_get ;;
    errd | checker) sk_watching ;;
    level) sk_farm --version ;;
    log) sk_farm module log "$sk_module" --node "$FARM_NODE" ;;
    kill)
        if [ -z "$sk_command" ] || [ -z "$sk_level" ]; then sk_fail "usage: safekit kill -name=NAME -level=LEVEL"; fi
        [ "$sk_level" != terminate ] || sk_level=KILL
        # shellcheck disable=SC2046
        sk_signal "$sk_level" $(sk_processes)
        ;;
    watch-process) sk_watch ;;
    *) sk_fail "$sk_verb has no equivalent in Farm; see the page Coming from SafeKit" ;;
    esac
}

# A module may set a PATH that lacks the programs which this file uses.
command -v sed >/dev/null && command -v ip >/dev/null || PATH=$PATH:/usr/sbin:/usr/bin:/sbin:/bin

case ${0##*/}:${1:-} in
safekit:prestart | safekit:poststop | safekit:transition | safekit:start_* | safekit:stop_*) sk_enter && sk_step "$@" ;;
safekit:run-checker)
    sk_enter
    sk_locate "$2"
    sk_program=$sk_text
    shift 2
    for sk_argument; do
        sk_expand "$sk_argument"
        shift
        set -- "$@" "$sk_text"
    done
    exec "$sk_program" "$SAFEMODULE" "$@"
    ;;
safekit:watch-process) sk_enter && sk_safekit "$@" ;;
safekit:has-address) sk_has_address "$2" ;;
safekit:has-link) sk_has_link "$2" ;;
safekit:-r) shift && sk_helper "$@" ;;
safekit:*)
    [ -n "${FARM_TOKEN:-}" ] || sk_fail "only the scripts of the module can use this command; use farmctl"
    SAFE=$FARM_VAR/.safekit SAFEMODULE=${SAFEKIT_MODULE:-$FARM_MODULE}
    sk_safekit "$@"
    ;;
*) sk_helper "${0##*/}" "$@" ;;
esac
