/* Preloaded into cron, to run it from the time FIRST to LAST (seconds since 1970) without waiting.
 * With STARTS, each command is appended to that file with its time, instead of being run. */
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

/* cron pauses this long between the skipped minutes that it makes up for, so a crowded crontab would be minutes late. */
#define CATCH_UP_PAUSE 10

static time_t now;

time_t time(time_t *result) {
    if (!now) now = atol(getenv("FIRST")) + 1; /* cron wakes at second 1, and so always sleeps for 60 */
    if (result) *result = now;
    return now;
}

unsigned sleep(unsigned seconds) {
    while (wait(NULL) > 0 || errno == EINTR) {}
    if (seconds != CATCH_UP_PAUSE) now += seconds;
    if (now > atol(getenv("LAST")) + 1) _exit(0);
    return 0;
}

void __syslog_chk(int priority, int flag, const char *format, ...) {
    char message[2048];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(message, sizeof message, format, arguments);
    va_end(arguments);
    char *command = strstr(message, ") CMD (");
    if (!command || !getenv("STARTS")) return;
    dprintf(open(getenv("STARTS"), O_WRONLY | O_APPEND), "%ld %s\n", (long)now - 1, command + strlen(") CMD "));
    _exit(0);
}
