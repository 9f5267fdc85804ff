/* Reports the branches of code built with -fsanitize-coverage=trace-pc, which GCC supports and libFuzzer does
   not, through libFuzzer's counters. This file itself is built without instrumentation. */
#include <stdint.h>

constexpr uintptr_t COUNTERS = 1 << 16;
static uint8_t counters[COUNTERS];
static uintptr_t table[2 * COUNTERS]; /* an address and flags for each counter */

[[gnu::visibility("hidden")]] void __sanitizer_cov_trace_pc(void) {
    uintptr_t address = (uintptr_t)__builtin_return_address(0) - (uintptr_t)counters;
    counters[(address >> 2) % COUNTERS]++;
}

void register_counters(void (*add_counters)(void *, void *), void (*add_table)(void *, void *)) {
    for (uintptr_t at = 0; at < COUNTERS; at++)
        table[2 * at] = at;
    add_counters(counters, counters + COUNTERS);
    add_table(table, table + 2 * COUNTERS);
}
