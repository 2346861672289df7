/* Preloaded into an agent: its wall clock is off by the seconds in the file that CHAOS_CLOCK names; the clocks that
   measure (CLOCK_MONOTONIC, CLOCK_BOOTTIME) are the host's, and so are all sleeps. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static volatile int64_t *off;

/* At the first look that finds the variable: an agent may be forked from a process that had none. */
static void open_clock(void) {
  const char *path = getenv("CHAOS_CLOCK");
  int fd = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
  if (fd < 0) return;
  void *page = mmap(NULL, sizeof *off, PROT_READ, MAP_SHARED, fd, 0);
  if (page != MAP_FAILED) off = page;
  close(fd);
}

int clock_gettime(clockid_t clock, struct timespec *at) {
  static int (*next)(clockid_t, struct timespec *); /* the C library's, or that of scripts/future */
  if (!next) next = dlsym(RTLD_NEXT, "clock_gettime");
  if (!off) open_clock();
  int done = next(clock, at);
  if (done == 0 && off && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) at->tv_sec += *off;
  return done;
}

int gettimeofday(struct timeval *restrict at, void *restrict zone) {
  struct timespec now;
  clock_gettime(CLOCK_REALTIME, &now);
  *at = (struct timeval){now.tv_sec, now.tv_nsec / 1000};
  return 0;
}

time_t time(time_t *at) {
  struct timespec now;
  clock_gettime(CLOCK_REALTIME, &now);
  if (at) *at = now.tv_sec;
  return now.tv_sec;
}
