/*
 * An operating system in which nothing happens by chance.
 *
 * Linked into the simulator, these functions take the place of the C
 * library's. Threads run one at a time: one hands over only when it has to
 * wait. Time stands still while anybody can run, and then leaps to the moment
 * for which somebody waits. Randomness comes from a seed. So a whole process,
 * RocksDB and its threads included, does the same thing again for the same
 * seed, and minutes pass in milliseconds.
 *
 * Threads named "master-1" and those that they start are a process of their
 * own, which kill(2) stops and continues under the number MASTERS + 1.
 * Each SIGUSR1 makes its syncs a tenth of a second slower.
 *
 * What was synced to a file is written down, so that a power cut can take the
 * rest away.
 *
 * Without BARQUE_SIMULATION in the environment everything is as usual.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/futex.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define NEVER UINT64_MAX
#define SECOND 1000000000ULL
/* 2026-01-01T00:00:00Z: what the clocks show at the beginning. */
#define BEGINNING (1767225600ULL * SECOND)
/* For how long the machine has been up then. */
#define UPTIME (86400ULL * SECOND)
/* What looking at a clock costs, so that whoever waits by looking gets on. */
#define LOOK 50ULL

/* Process numbers of masters begin here. */
#define MASTERS 10000000
#define MOST_MASTERS 64

enum state { RUNS, READY, WAITS };

struct thread {
  struct thread *next;
  enum state state;
  uint64_t order;       /* when it became ready, or began to wait */
  const void *on;       /* what it waits for */
  uint64_t until;       /* not longer than that */
  int timed_out;
  int poll;             /* epoll descriptor on which it waits, or -1 */
  struct epoll_event *events;
  int capacity, polled;
  int baton;            /* set when it may run */
  int rounds;           /* of destructors */
  int master;           /* to which it belongs, or 0 */
  pthread_t id;
  void *(*start)(void *);
  void *argument;
};

/* Only the thread that runs touches these. */
static int active;
static struct thread first, *threads = &first;
static uint64_t now, orders, seed;
/* Somebody wrote into a file since all who wait for events were asked. Nothing
   comes from outside, so there are no new events without that. */
static int stirred;
static int synced = -1, lying;
static int stopped[MOST_MASTERS];
static uint64_t sync_delay[MOST_MASTERS];
/* The thread that has handed over for the last time, and may not be gone yet. */
static pid_t leaving;
static pthread_key_t key;
static __thread struct thread *self __attribute__((tls_model("initial-exec")));

/* As the C library answers a failed call. */
static long answer(long result) {
  if (result >= 0) return result;
  errno = (int)-result;
  return -1;
}

/* The C library's own function. */
#define REAL(name) \
  static __typeof__(name) *real; \
  if (!real) real = (__typeof__(name) *)dlsym(RTLD_NEXT, #name)

/* Waits for a word to change, or wakes who waits for it; in earnest. */
static void really(int *word, int operation, int value) {
  REAL(syscall);
  real(SYS_futex, word, operation, value, NULL, NULL, 0);
}

static int simulated(void) { return active && self; }

/* xorshift64*, well mixed already by the way it was seeded. */
static uint64_t random64(void) {
  seed ^= seed >> 12;
  seed ^= seed << 25;
  seed ^= seed >> 27;
  return seed * 0x2545f4914f6cdd1dULL;
}

ssize_t write(int descriptor, const void *bytes, size_t length) {
  REAL(write);
  stirred = 1;
  return real(descriptor, bytes, length);
}

static void stuck(void) {
  static const char text[] = "simulation: everybody waits, and for nothing that will happen\n";
  if (write(2, text, sizeof text - 1)) _exit(86);
}

/* Whether there are events for a thread that waits for some. */
static int polled(struct thread *t) {
  REAL(epoll_wait);
  t->polled = real(t->poll, t->events, t->capacity, 0);
  return t->polled != 0;
}

static struct thread *choose(void) {
  struct thread *best = NULL;
  for (struct thread *t = threads; t; t = t->next)
    if (t->state == READY && !stopped[t->master] && (!best || t->order < best->order)) best = t;
  if (best) return best;
  if (stirred) {
    for (struct thread *t = threads; t; t = t->next)
      if (t->state == WAITS && t->poll >= 0 && !stopped[t->master] && polled(t)) return t;
    stirred = 0;
  }
  for (struct thread *t = threads; t; t = t->next)
    if (t->until != NEVER && !stopped[t->master] &&
        (!best || t->until < best->until || (t->until == best->until && t->order < best->order)))
      best = t;
  if (!best) stuck();
  if (best->until > now) now = best->until;
  best->timed_out = 1;
  return best;
}

static void wake(struct thread *t) {
  t->state = RUNS;
  t->until = NEVER;
  t->on = NULL;
  __atomic_store_n(&t->baton, 1, __ATOMIC_RELEASE);
  really(&t->baton, FUTEX_WAKE_PRIVATE, 1);
}

/* The C library takes back the stack and the memory of a thread after its last
   destructor. Whether that is over decides which addresses others get. */
static void await_leaving(void) {
  REAL(syscall);
  int kept = errno;
  while (leaving && real(SYS_tgkill, getpid(), leaving, 0) == 0) real(SYS_sched_yield);
  leaving = 0;
  errno = kept;
}

static void take_baton(void) {
  while (!__atomic_load_n(&self->baton, __ATOMIC_ACQUIRE)) really(&self->baton, FUTEX_WAIT_PRIVATE, 0);
  self->baton = 0;
  await_leaving();
}

/* Lets others run until this thread's turn comes again. */
static void hand_over(void) {
  struct thread *next = choose();
  if (next == self) {
    self->state = RUNS;
    self->until = NEVER;
    self->on = NULL;
    return;
  }
  wake(next);
  take_baton();
}

/* Waits for a thing; true when it was waited for too long. */
static int wait_for(const void *thing, uint64_t until) {
  self->state = WAITS;
  self->order = ++orders;
  self->on = thing;
  self->until = until;
  self->timed_out = 0;
  self->poll = -1;
  hand_over();
  return self->timed_out;
}

static int ready(const void *thing, int count) {
  int woken = 0;
  while (woken < count) {
    struct thread *best = NULL;
    for (struct thread *t = threads; t; t = t->next)
      if (t->state == WAITS && t->on == thing && (!best || t->order < best->order)) best = t;
    if (!best) break;
    best->state = READY;
    best->order = ++orders;
    best->on = NULL;
    best->until = NEVER;
    woken++;
  }
  return woken;
}

static void give_way(void) {
  self->state = READY;
  self->order = ++orders;
  self->timed_out = 0;
  hand_over();
}

static uint64_t nanos(const struct timespec *t) { return (uint64_t)t->tv_sec * SECOND + (uint64_t)t->tv_nsec; }

/* The moment, in this world's time, that a clock shows as that. */
static uint64_t moment(clockid_t clock, const struct timespec *shown) {
  uint64_t at = nanos(shown), begun = clock == CLOCK_REALTIME ? BEGINNING : UPTIME;
  return at > begun ? at - begun : 0;
}

/* Time. */

int clock_gettime(clockid_t clock, struct timespec *out) {
  REAL(clock_gettime);
  if (!active) return real(clock, out);
  if (self) now += LOOK;
  uint64_t shown = now + (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE ? BEGINNING : UPTIME);
  out->tv_sec = (time_t)(shown / SECOND);
  out->tv_nsec = (long)(shown % SECOND);
  return 0;
}

int gettimeofday(struct timeval *restrict out, void *restrict zone) {
  (void)zone;
  struct timespec t;
  clock_gettime(CLOCK_REALTIME, &t);
  out->tv_sec = t.tv_sec;
  out->tv_usec = t.tv_nsec / 1000;
  return 0;
}

time_t time(time_t *out) {
  struct timespec t;
  clock_gettime(CLOCK_REALTIME, &t);
  if (out) *out = t.tv_sec;
  return t.tv_sec;
}

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *length, struct timespec *left) {
  REAL(clock_nanosleep);
  if (!simulated()) return real(clock, flags, length, left);
  wait_for(NULL, flags & TIMER_ABSTIME ? moment(clock, length) : now + nanos(length));
  return 0;
}

int nanosleep(const struct timespec *length, struct timespec *left) {
  REAL(nanosleep);
  if (!simulated()) return real(length, left);
  wait_for(NULL, now + nanos(length));
  return 0;
}

int usleep(useconds_t micros) {
  struct timespec length = {micros / 1000000, (long)(micros % 1000000) * 1000};
  return nanosleep(&length, NULL);
}

/* Randomness. */

ssize_t getrandom(void *out, size_t length, unsigned flags) {
  REAL(getrandom);
  if (!active) return real(out, length, flags);
  for (size_t at = 0; at < length; at += 8) {
    uint64_t drawn = random64();
    memcpy((char *)out + at, &drawn, length - at < 8 ? length - at : 8);
  }
  return (ssize_t)length;
}

/* std::random_device of C++, which asks the processor. */
unsigned random_device(void *device) __asm__("_ZNSt13random_device9_M_getvalEv");
unsigned random_device(void *device) {
  unsigned drawn = 0;
  (void)device;
  getrandom(&drawn, sizeof drawn, 0);
  return drawn;
}

int getentropy(void *out, size_t length) { return getrandom(out, length, 0) < 0 ? -1 : 0; }

/* Waiting. */

static long futex(uint32_t *word, int operation, uint32_t value, const struct timespec *timeout) {
  int realtime = operation & FUTEX_CLOCK_REALTIME;
  switch (operation & FUTEX_CMD_MASK) {
  case FUTEX_WAIT:
  case FUTEX_WAIT_BITSET:
    if (__atomic_load_n(word, __ATOMIC_SEQ_CST) != value) return -EAGAIN;
    uint64_t until = NEVER;
    if (timeout && (operation & FUTEX_CMD_MASK) == FUTEX_WAIT) until = now + nanos(timeout);
    else if (timeout) until = moment(realtime ? CLOCK_REALTIME : CLOCK_MONOTONIC, timeout);
    return wait_for(word, until) ? -ETIMEDOUT : 0;
  case FUTEX_WAKE:
  case FUTEX_WAKE_BITSET:
    return ready(word, (int)value);
  default:
    return -ENOSYS;
  }
}

long syscall(long number, ...) {
  REAL(syscall);
  long a[6];
  va_list list;
  va_start(list, number);
  for (int i = 0; i < 6; i++) a[i] = va_arg(list, long);
  va_end(list);
  if (active && number == SYS_getrandom) return getrandom((void *)a[0], (size_t)a[1], 0);
  if (simulated() && number == SYS_futex)
    return answer(futex((uint32_t *)a[0], (int)a[1], (uint32_t)a[2], (const struct timespec *)a[3]));
  return real(number, a[0], a[1], a[2], a[3], a[4], a[5]);
}

int sched_yield(void) {
  if (simulated()) give_way();
  return 0;
}

int epoll_wait(int descriptor, struct epoll_event *events, int capacity, int timeout) {
  REAL(epoll_wait);
  if (!simulated()) return real(descriptor, events, capacity, timeout);
  int found = real(descriptor, events, capacity, 0);
  if (found != 0) return found;
  if (timeout == 0) {
    give_way();
    return real(descriptor, events, capacity, 0);
  }
  self->state = WAITS;
  self->order = ++orders;
  self->on = NULL;
  self->until = timeout < 0 ? NEVER : now + (uint64_t)timeout * 1000000;
  self->timed_out = 0;
  self->poll = descriptor;
  self->events = events;
  self->capacity = capacity;
  self->polled = 0;
  hand_over();
  self->poll = -1;
  return self->polled;
}

/* Threads. */

/* RocksDB's threads work for all masters of this process. */
static int is_shared(void *start) {
  Dl_info found;
  return dladdr(start, &found) && found.dli_fname && strstr(found.dli_fname, "libstdc++");
}

static void leave(void *gone) {
  struct thread *t = gone;
  /* After everybody else's destructors, which may still do something. */
  if (++t->rounds < PTHREAD_DESTRUCTOR_ITERATIONS) {
    pthread_setspecific(key, t);
    return;
  }
  for (struct thread **at = &threads; *at; at = &(*at)->next)
    if (*at == t) {
      *at = t->next;
      break;
    }
  ready(t, INT_MAX);
  struct thread *next = choose();
  self = NULL;
  leaving = gettid();
  wake(next);
}

static void *begin(void *made) {
  self = made;
  take_baton();
  pthread_setspecific(key, self);
  return self->start(self->argument);
}

int pthread_create(pthread_t *id, const pthread_attr_t *attributes, void *(*start)(void *), void *argument) {
  REAL(pthread_create);
  if (!simulated()) return real(id, attributes, start, argument);
  struct thread *t = calloc(1, sizeof *t);
  if (!t) return EAGAIN;
  *t = (struct thread){.state = READY, .order = ++orders, .until = NEVER, .poll = -1, .start = start, .argument = argument};
  t->master = is_shared((void *)start) ? 0 : self->master;
  int error = real(&t->id, attributes, begin, t);
  if (error) {
    free(t);
    return error;
  }
  *id = t->id;
  t->next = threads;
  threads = t;
  return 0;
}

int pthread_join(pthread_t id, void **result) {
  REAL(pthread_join);
  for (struct thread *t = simulated() ? threads : NULL; t; t = t->next)
    if (t != &first && pthread_equal(t->id, id)) {
      wait_for(t, NEVER);
      break;
    }
  return real(id, result);
}

int pthread_setname_np(pthread_t id, const char *name) {
  REAL(pthread_setname_np);
  int master;
  if (simulated() && pthread_equal(id, pthread_self()) && sscanf(name, "master-%d", &master) == 1 && master > 0 &&
      master < MOST_MASTERS)
    self->master = master;
  return real(id, name);
}

int kill(pid_t process, int signal) {
  REAL(kill);
  if (!simulated() || process <= MASTERS || process >= MASTERS + MOST_MASTERS) return real(process, signal);
  if (signal == SIGUSR1) {
    sync_delay[process - MASTERS] += SECOND / 10;
    return 0;
  }
  if (signal != SIGSTOP && signal != SIGCONT) return (int)answer(-EINVAL);
  stopped[process - MASTERS] = signal == SIGSTOP;
  stirred = 1;
  return 0;
}

/* Locks of the C library, which RocksDB uses. */

int pthread_mutex_lock(pthread_mutex_t *mutex) {
  REAL(pthread_mutex_lock);
  if (!simulated()) return real(mutex);
  int error;
  while ((error = pthread_mutex_trylock(mutex)) == EBUSY) wait_for(mutex, NEVER);
  return error;
}

int pthread_mutex_unlock(pthread_mutex_t *mutex) {
  REAL(pthread_mutex_unlock);
  int error = real(mutex);
  if (simulated()) ready(mutex, 1);
  return error;
}

int pthread_cond_wait(pthread_cond_t *condition, pthread_mutex_t *mutex) {
  REAL(pthread_cond_wait);
  if (!simulated()) return real(condition, mutex);
  pthread_mutex_unlock(mutex);
  wait_for(condition, NEVER);
  return pthread_mutex_lock(mutex);
}

int pthread_cond_clockwait(pthread_cond_t *condition, pthread_mutex_t *mutex, clockid_t clock,
                           const struct timespec *shown) {
  REAL(pthread_cond_clockwait);
  if (!simulated()) return real(condition, mutex, clock, shown);
  pthread_mutex_unlock(mutex);
  int late = wait_for(condition, moment(clock, shown));
  pthread_mutex_lock(mutex);
  return late ? ETIMEDOUT : 0;
}

int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *shown) {
  REAL(pthread_cond_timedwait);
  if (!simulated()) return real(condition, mutex, shown);
  return pthread_cond_clockwait(condition, mutex, CLOCK_REALTIME, shown);
}

int pthread_cond_signal(pthread_cond_t *condition) {
  REAL(pthread_cond_signal);
  if (!simulated()) return real(condition);
  ready(condition, 1);
  return 0;
}

int pthread_cond_broadcast(pthread_cond_t *condition) {
  REAL(pthread_cond_broadcast);
  if (!simulated()) return real(condition);
  ready(condition, INT_MAX);
  return 0;
}

int pthread_rwlock_rdlock(pthread_rwlock_t *lock) {
  REAL(pthread_rwlock_rdlock);
  if (!simulated()) return real(lock);
  int error;
  while ((error = pthread_rwlock_tryrdlock(lock)) == EBUSY) wait_for(lock, NEVER);
  return error;
}

int pthread_rwlock_wrlock(pthread_rwlock_t *lock) {
  REAL(pthread_rwlock_wrlock);
  if (!simulated()) return real(lock);
  int error;
  while ((error = pthread_rwlock_trywrlock(lock)) == EBUSY) wait_for(lock, NEVER);
  return error;
}

int pthread_rwlock_unlock(pthread_rwlock_t *lock) {
  REAL(pthread_rwlock_unlock);
  int error = real(lock);
  if (simulated()) ready(lock, INT_MAX);
  return error;
}

/* Disks. */

static int sync_file(int descriptor) {
  struct stat file;
  if (synced >= 0 && fstat(descriptor, &file) == 0 && S_ISREG(file.st_mode)) {
    uint64_t note[2] = {file.st_ino, (uint64_t)file.st_size};
    if (!lying && write(synced, note, sizeof note) != sizeof note) return -1;
    /* Mostly some tenths of a millisecond, now and then far more. */
    uint64_t drawn = random64();
    uint64_t length = 100000 + drawn % 900000;
    if ((drawn >> 32) % 64 == 0) length *= 1 + (drawn >> 40) % 50;
    wait_for(NULL, now + length + sync_delay[self->master]);
  }
  return 0;
}

int fsync(int descriptor) {
  REAL(fsync);
  return simulated() ? sync_file(descriptor) : real(descriptor);
}

int fdatasync(int descriptor) {
  REAL(fdatasync);
  return simulated() ? sync_file(descriptor) : real(descriptor);
}

/* The end: nobody tidies up. */

void exit(int status) {
  REAL(exit);
  if (!active) real(status);
  fflush(NULL);
  _exit(status);
}

__attribute__((constructor)) static void create(void) {
  const char *text = getenv("BARQUE_SIMULATION");
  if (!text) return;
  /* splitmix64, so that neighbouring seeds have nothing in common. */
  uint64_t mixed = strtoull(text, NULL, 10) + 0x9e3779b97f4a7c15ULL;
  mixed = (mixed ^ (mixed >> 30)) * 0xbf58476d1ce4e5b9ULL;
  mixed = (mixed ^ (mixed >> 27)) * 0x94d049bb133111ebULL;
  seed = (mixed ^ (mixed >> 31)) | 1;
  const char *path = getenv("BARQUE_SIMULATION_SYNCED");
  if (path) synced = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
  lying = getenv("BARQUE_SIMULATION_LYING_DISKS") != NULL;
  /* Only one thread runs at a time: going from one to the next is quickest on
     one processor. */
  const char *processor = getenv("BARQUE_SIMULATION_CPU");
  if (processor) {
    cpu_set_t set;
    CPU_ZERO(&set);
    CPU_SET(atoi(processor) % CPU_SETSIZE, &set);
    sched_setaffinity(0, sizeof set, &set);
  }
  pthread_key_create(&key, leave);
  first = (struct thread){.state = RUNS, .until = NEVER, .poll = -1};
  first.id = pthread_self();
  self = &first;
  active = 1;
}
