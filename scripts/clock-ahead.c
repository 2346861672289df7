/* Preloaded by scripts/future: the wall clock and the times of files are AHEAD_S seconds ahead. The clocks that measure
   (CLOCK_MONOTONIC, CLOCK_BOOTTIME) are the host's. libfaketime 0.9.10 does the same, but breaks Python's time.sleep. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *at) {
  int done = syscall(SYS_clock_gettime, clock, at);
  if (done == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) at->tv_sec += AHEAD_S;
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

static int shifted(int done, struct stat64 *of) {
  if (done == 0) of->st_atime += AHEAD_S, of->st_mtime += AHEAD_S, of->st_ctime += AHEAD_S;
  return done;
}

int fstatat64(int folder, const char *path, struct stat64 *of, int flags) {
  return shifted(syscall(SYS_newfstatat, folder, path, of, flags), of);
}
int stat64(const char *path, struct stat64 *of) { return fstatat64(AT_FDCWD, path, of, 0); }
int lstat64(const char *path, struct stat64 *of) { return fstatat64(AT_FDCWD, path, of, AT_SYMLINK_NOFOLLOW); }
int fstat64(int file, struct stat64 *of) { return shifted(syscall(SYS_fstat, file, of), of); }

static int set_times(int folder, const char *path, const struct timespec times[2], int flags) {
  if (!times) return syscall(SYS_utimensat, folder, path, NULL, flags);
  struct timespec real[2] = {times[0], times[1]};
  real[0].tv_sec -= AHEAD_S, real[1].tv_sec -= AHEAD_S;
  return syscall(SYS_utimensat, folder, path, real, flags);
}

int utimensat(int folder, const char *path, const struct timespec times[2], int flags) {
  return set_times(folder, path, times, flags);
}
int futimens(int file, const struct timespec times[2]) { return set_times(file, NULL, times, 0); }
