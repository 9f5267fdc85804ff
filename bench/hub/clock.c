/* One virtual clock for all processes of a cluster. It is preloaded, and $VCLOCK names the shared page.

   The process that runs under counter.c, the hub, owns the clock. While it works, time advances by the cost of its
   instructions and system calls, so it has a core of a fixed speed whatever else the machine does.
   While `is_stepped`, each iteration of its event loop also waits until all other threads sleep, and idle time is
   skipped. That is a discrete-event simulation of the real programs, in which the others take no time, but react to
   input after $VCLOCK_DELAY_NS. Otherwise idle time is real time. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
#include <valgrind/valgrind.h>

typedef int64_t ns;
/* Costs in ns, near those of a 2 GHz Xeon in a virtual machine. */
#define INSTRUCTION 1
#define WRITE 30000
#define READ 5000
#define POLL 5000
#define SYNC 30000
#define WAKE (SIGRTMIN + 5)
#define NEXT(name) ({ static typeof(name) *found; found ?: (found = dlsym(RTLD_NEXT, #name)); })

/* `_Page` in meter.py has the same layout. Readers retry while `version` is odd. */
static volatile struct {
  int64_t version, real, time, is_frozen, is_stepped, work, generation, threads, waiters, stalls;
  int32_t thread[512];
  struct { ns deadline, pid; } waiter[120];
} *page;
static volatile struct { uint64_t own, rest, writes, reads, syncs; } *counts;
static int (*real_clock)(clockid_t, struct timespec *);
static ns wall_offset, woke, paid, polls, overhead, delay;
static int own_slot = -1;

static ns of(const struct timespec *t) { return t->tv_sec * 1000000000LL + t->tv_nsec; }
static struct timespec to(ns t) { return (struct timespec){t / 1000000000, t % 1000000000}; }
static ns read_clock(clockid_t id) { struct timespec t; real_clock(id, &t); return of(&t); }
static ns real_now(void) { return read_clock(CLOCK_MONOTONIC); }
static void pause_for(ns t) { struct timespec s = to(t); nanosleep(&s, 0); }
static void on_wake(int number) {}

[[gnu::constructor]] static void begin(void) {
  if (real_clock) return;
  real_clock = dlsym(RTLD_NEXT, "clock_gettime");
  page = mmap(0, 4096, PROT_READ | PROT_WRITE, MAP_SHARED, open(getenv("VCLOCK"), O_RDWR | O_CLOEXEC), 0);
  wall_offset = read_clock(CLOCK_REALTIME) - real_now();
  delay = atoll(getenv("VCLOCK_DELAY_NS") ?: "0");
  counts = (void *)VALGRIND_DO_CLIENT_REQUEST_EXPR(0, VG_USERREQ_TOOL_BASE('I', 'C'), 0, 0, 0, 0, 0);
}

static ns instructions(void) { return counts->own + counts->rest - overhead; }
static ns work(void) { return instructions() * INSTRUCTION + counts->writes * WRITE + counts->reads * READ + counts->syncs * SYNC + polls * POLL; }

static volatile int hub_waits;
static ns now(void) {
  if (counts && page->is_frozen && !hub_waits) return woke + work() - paid;
  for (;;) {
    int64_t version = page->version;
    ns t = page->time + (page->is_frozen ? 0 : real_now() - page->real);
    if (version == page->version && !(version & 1)) return t;
    sched_yield();
  }
}

static void publish(ns t, int is_frozen) {
  ns real = is_frozen ? 0 : real_now();
  page->version++;
  page->time = t, page->real = real, page->is_frozen = is_frozen;
  page->version++;
}

int clock_gettime(clockid_t id, struct timespec *t) {
  static thread_local ns last;
  begin();
  int is_wall = id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE;
  if (!is_wall && id != CLOCK_MONOTONIC && id != CLOCK_MONOTONIC_COARSE) return real_clock(id, t);
  ns found = now();
  if (found > last) last = found;
  *t = to(last + (is_wall ? wall_offset : 0));
  return 0;
}

/* Wakes the processes whose time has come, and waits until the listed threads sleep. Returns the next deadline. */
static ns await_others(void) {
  static int files[512], count, generation;
  char text[64], *state;
  ns next = INT64_MAX;
  if (generation != page->generation) {
    while (count) close(files[--count]);
    for (generation = page->generation; count < page->threads; count++) {
      snprintf(text, sizeof text, "/proc/%d/task/%d/stat", page->thread[count], page->thread[count]);
      files[count] = open(text, O_RDONLY | O_CLOEXEC);
    }
  }
  for (int quiet = 0, at = 0, pauses = 0; page->is_stepped;) {
    int is_busy = 0;
    if (quiet < 2 * count) {
      int size = pread(files[at], text, 40, 0);
      is_busy = size > 4 && (state = memrchr(text, ')', size - 2)) && (state[2] == 'R' || state[2] == 'D');
      if (!is_busy) at = (at + 1) % count;
    }
    if (!is_busy && (!quiet || quiet >= 2 * count)) {
      next = INT64_MAX;
      for (int i = 0; i < page->waiters; i++) {
        ns deadline = page->waiter[i].deadline;
        if (deadline && deadline <= woke) is_busy |= !tgkill(page->waiter[i].pid, page->waiter[i].pid, WAKE);
        else if (deadline && deadline < next) next = deadline;
      }
      if (!is_busy && quiet) break;
    }
    quiet = is_busy ? 0 : quiet + 1;
    if (is_busy) pause_for(400000);
    if (is_busy && ++pauses > 8000) return page->stalls++, woke + 1000000;
  }
  return next;
}

/* Stops the clock while the others work, and moves it to the next deadline if nothing arrives. */
static int hub_poll(int fd, struct epoll_event *events, int most, int timeout_ms, const sigset_t *mask) {
  polls++;
  woke = now(), paid = work(), hub_waits = 1;
  page->work = paid;
  publish(woke, 1);
  ns before = counts->own, deadline = woke + (timeout_ms < 0 ? 1000 : timeout_ms) * 1000000LL;
  int found;
  for (;;) {
    ns next = page->is_stepped ? await_others() : 0;
    if ((found = NEXT(epoll_pwait)(fd, events, most, 0, mask)) || woke >= deadline) break;
    if (page->is_stepped && next) publish(woke = next < deadline ? next : deadline, 1);
    else {
      publish(woke, 0);
      found = NEXT(epoll_pwait)(fd, events, most, deadline - woke < 20000000 ? (deadline - woke + 999999) / 1000000 : 20, mask);
      publish(woke = now(), 1);
      if (found) break;
    }
  }
  overhead += counts->own - before, hub_waits = 0;
  return found;
}

static ns real_wait(ns left) { return page->is_stepped ? 1000000000 : left < 250000000 ? left : 250000000; }

int epoll_pwait(int fd, struct epoll_event *events, int most, int timeout_ms, const sigset_t *mask) {
  static thread_local int thread;
  int is_main = (thread ?: (thread = 1 + (gettid() == getpid()))) == 2, found;
  if (is_main && counts) return hub_poll(fd, events, most, timeout_ms, mask);
  if (!is_main) return NEXT(epoll_pwait)(fd, events, most, timeout_ms, mask);
  /* A loop spins for a timer that is under half a millisecond away. In stopped time, that would never end. */
  static int spins;
  spins = (found = NEXT(epoll_pwait)(fd, events, most, 0, mask)) || timeout_ms ? 0 : spins + 1;
  if (spins > 50 && page->is_stepped) spins = 0, timeout_ms = 1;
  if (found || !timeout_ms) return found;
  if (own_slot < 0) {
    sigaction(WAKE, &(struct sigaction){.sa_handler = on_wake, .sa_flags = SA_RESTART}, 0);
    page->waiter[own_slot = __sync_fetch_and_add(&page->waiters, 1)].pid = getpid();
  }
  volatile ns *deadline = &page->waiter[own_slot].deadline;
  ns left;
  for (*deadline = now() + (timeout_ms < 0 ? 1000000 : timeout_ms) * 1000000LL; !found && (left = *deadline - now()) > 0;)
    found = NEXT(epoll_pwait)(fd, events, most, (real_wait(left) + 999999) / 1000000, mask);
  if (found > 0 && page->is_stepped)
    for (*deadline = now() + delay; page->is_stepped && *deadline > now();) pause_for(100000000);
  *deadline = 0;
  return found;
}

int epoll_wait(int fd, struct epoll_event *events, int most, int timeout_ms) { return epoll_pwait(fd, events, most, timeout_ms, 0); }

/* Absolute deadlines of the virtual clock become real ones. */
static struct timespec real_deadline(const struct timespec *t) {
  ns offset = of(t) > wall_offset ? wall_offset : 0;
  return t->tv_sec > 4000000000LL ? *t : to(offset + real_now() + (of(t) - offset - now()) * (counts || page->is_stepped ? 10 : 1));
}

int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *t) {
  static int (*next)(pthread_cond_t *, pthread_mutex_t *, const struct timespec *);
  struct timespec real = real_deadline(t);
  return (next ?: (next = dlvsym(RTLD_NEXT, "pthread_cond_timedwait", "GLIBC_2.3.2")))(condition, mutex, &real);
}

int sem_clockwait(sem_t *semaphore, clockid_t id, const struct timespec *t) {
  struct timespec real = real_deadline(t);
  return NEXT(sem_clockwait)(semaphore, id, &real);
}

int clock_nanosleep(clockid_t id, int flags, const struct timespec *t, struct timespec *left) {
  struct timespec real = flags & TIMER_ABSTIME ? real_deadline(t) : *t;
  return NEXT(clock_nanosleep)(id, flags, &real, left);
}

long syscall(long number, ...) {
  long a[6];
  struct timespec real;
  va_list list;
  va_start(list, number);
  for (int i = 0; i < 6; i++) a[i] = va_arg(list, long);
  va_end(list);
  if (page && number == SYS_futex && (a[1] & FUTEX_CMD_MASK) == FUTEX_WAIT_BITSET && a[3]) real = real_deadline((void *)a[3]), a[3] = (long)&real;
  return NEXT(syscall)(number, a[0], a[1], a[2], a[3], a[4], a[5]);
}
