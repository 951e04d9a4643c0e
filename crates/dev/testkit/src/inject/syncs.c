/* Sync fault injection, loaded with LD_PRELOAD. The file named by STELE_SYNCS holds the fault:
 * "sleep <milliseconds> <part>" or "fail 0 <part>" for files and directories whose
 * path contains <part>. Syncs are normal while that file is empty or missing. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

/* Applies the configured fault. Returns -1 if the sync must fail. */
static int trouble(int file) {
    char text[128] = "", what[16], part[64], link[64], path[4096] = "";
    long milliseconds;
    const char *name = getenv("STELE_SYNCS");
    int control = name ? open(name, O_RDONLY | O_CLOEXEC) : -1;
    if (control < 0)
        return 0;
    ssize_t length = read(control, text, sizeof text - 1);
    close(control);
    if (length <= 0 || sscanf(text, "%15s %ld %63s", what, &milliseconds, part) != 3)
        return 0;
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (readlink(link, path, sizeof path - 1) <= 0 || !strstr(path, part))
        return 0;
    if (!strcmp(what, "fail")) {
        errno = EIO;
        return -1;
    }
    struct timespec time = {milliseconds / 1000, milliseconds % 1000 * 1000000};
    nanosleep(&time, NULL);
    return 0;
}

int fsync(int file) {
    return trouble(file) ? -1 : (int)syscall(SYS_fsync, file);
}

int sync_file_range(int file, off64_t offset, off64_t length, unsigned flags) {
    return trouble(file) ? -1 : (int)syscall(SYS_sync_file_range, file, offset, length, flags);
}

int fdatasync(int file) {
    return trouble(file) ? -1 : (int)syscall(SYS_fdatasync, file);
}
