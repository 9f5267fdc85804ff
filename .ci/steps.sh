# shellcheck shell=bash
# Shared by the two gates. All steps run even if one fails, and a table at the end has their results.
# A skipped test is a failure here, so a missing program or release cannot hide a fault.
export KVRAFT_TEST_STRICT=${KVRAFT_TEST_STRICT:-1}
# Go's build cache starts empty, and its programs here take far longer to compile than to run. With -trimpath,
# the copies of a package share one build.
export GOFLAGS="${GOFLAGS:-} -trimpath '-gcflags=all=-N -l -dwarf=false' -ldflags=-s" GOGC=400

scratch=$(mktemp -d) || exit
touch "$scratch/results" "$scratch/started"

summarize() {
    local report
    for report in "$PWD"/failures/*; do
        [[ $report -nt $scratch/started ]] || continue
        echo "report saved in $report"
        # A CI service may keep only the end of the output.
        grep -s -E '^(E  |tests/.*:[0-9]+: )' "$report/report.txt" | tail -n 8 | cut -c 1-240
    done
    printf '\n%8s  %s\n' time step
    cat "$scratch/results"
    printf '%6s s  total\n' $SECONDS
}
trap 'summarize; rm -rf "$scratch"' EXIT
trap 'exit 130' INT
status=0

step() {
    local started=$SECONDS result=passed
    printf '\n--- %s\n' "$*"
    "$@" || result=FAILED status=1
    printf '%6s s  %s: %s\n' "$((SECONDS - started))" "$*" "$result" >> "$scratch/results"
}
