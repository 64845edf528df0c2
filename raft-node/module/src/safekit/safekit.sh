#!/bin/sh
# Replaces the safekit command for imported scripts.
verb=${1:-}
[ $# -eq 0 ] || shift
case $verb in
printi | printw) exec farmctl script log -- "$*" ;;
printe) exec farmctl script error -- "$*" ;;
stop | restart | stopstart | incloop | checkloop | resetloop)
    while [ $# -gt 0 ] && [ "$1" != -m ]; do shift; done
    [ "${2:-$FARM_MODULE}" != "$FARM_MODULE" ] || exec farmctl script "$verb"
    ;;
esac
echo "safekit $verb $*: Farm has no equivalent; see farmctl script --help" >&2
exit 1
