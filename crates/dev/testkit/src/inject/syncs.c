/* Launcher that delays, hangs or fails the syncs of a program:
 *
 *     syncs CONTROL PROGRAM [ARGUMENT...]
 *
 * Each line of the file CONTROL is "sleep|hang|fail MICROSECONDS [PART]", for files and directories
 * whose path contains PART. The first line that matches applies, and a sync is normal if there is none.
 * A seccomp filter passes the calls to a supervisor process. PROGRAM keeps the launcher's PID. Needs
 * Linux 5.19, but no privileges.
 *
 * If the variable SYNCS_READS_INSTEAD is set, the faults apply to pread(2), and not to syncs. */
#define _GNU_SOURCE
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#ifndef SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
#define SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV (1UL << 5)
#endif

static int listener;
static const char *control;

enum { HANG_POLL_MICROS = 20000 };
enum fault { NONE, SLEEP, HANG, FAIL };

static void fail(const char *what) {
    perror(what);
    _exit(127);
}

/* Installs the filter and returns the descriptor that receives its notifications. */
static int intercept_syncs(void) {
    int reads = getenv("SYNCS_READS_INSTEAD") != NULL;
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_pread64, reads ? 4 : 3, reads ? 3 : 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_sync_file_range, 3, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    /* As with a real sync, only a fatal signal interrupts the wait. SPEC_ALLOW keeps the kernel from
     * slowing the program down with additional speculation mitigations. */
    unsigned long flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV |
                          SECCOMP_FILTER_FLAG_SPEC_ALLOW;
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))
        return -1;
    return (int)syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter);
}

/* Returns whether the path of the synced file contains `part`. */
static int has_part(const struct seccomp_notif *call, const char *part) {
    char link[64], path[4096] = "";
    snprintf(link, sizeof link, "/proc/%u/fd/%d", call->pid, (int)call->data.args[0]);
    return readlink(link, path, sizeof path - 1) > 0 && strstr(path, part);
}

static enum fault current_fault(const struct seccomp_notif *call, long *micros) {
    char line[512], name[16], part[256];
    FILE *file = fopen(control, "r");
    if (!file)
        return NONE;
    int words = 0, matches = 0;
    while (!matches && fgets(line, sizeof line, file)) {
        words = sscanf(line, "%15s %ld %255s", name, micros, part);
        matches = words == 2 || (words == 3 && has_part(call, part));
    }
    fclose(file);
    if (!matches)
        return NONE;
    if (strcmp(name, "sleep"))
        return strcmp(name, "hang") ? FAIL : HANG;
    /* The delay of a whole disk is that of its cache flush, which sync_file_range does not request. */
    return words == 2 && call->data.nr == SYS_sync_file_range ? NONE : SLEEP;
}

static void sleep_micros(long micros) {
    struct timespec time = {micros / 1000000, micros % 1000000 * 1000};
    if (micros > 0)
        nanosleep(&time, NULL);
}

/* Applies the fault to one sync, and frees its notification. */
static void *serve_sync(void *argument) {
    struct seccomp_notif *call = argument;
    struct seccomp_notif_resp response = {.id = call->id};
    enum fault fault;
    long micros;
    while ((fault = current_fault(call, &micros)) == HANG)
        sleep_micros(HANG_POLL_MICROS);
    if (fault == SLEEP)
        sleep_micros(micros);
    if (fault == FAIL)
        response.error = -EIO;
    else
        response.flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE;
    /* This fails only if the caller was killed meanwhile. */
    ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response);
    free(call);
    return NULL;
}

/* Serves each sync on its own thread, so that concurrent syncs do not wait for each other. */
static void supervise(pid_t program) {
    if (prctl(PR_SET_PDEATHSIG, SIGKILL) || getppid() != program)
        _exit(0);
    for (;;) {
        pthread_t thread;
        struct seccomp_notif *call = calloc(1, sizeof *call);
        if (!call)
            fail("syncs: calloc");
        if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, call)) {
            if (errno != EINTR && errno != ENOENT)
                fail("syncs: receive a notification");
            free(call);
        } else if ((errno = pthread_create(&thread, NULL, serve_sync, call))) {
            fail("syncs: pthread_create");
        } else {
            pthread_detach(thread);
        }
    }
}

int main(int count, char **arguments) {
    if (count < 3) {
        fputs("usage: syncs CONTROL PROGRAM [ARGUMENT...]\n", stderr);
        return 2;
    }
    control = arguments[1];
    if ((listener = intercept_syncs()) < 0)
        fail("syncs: install a seccomp filter (needs Linux 5.19)");
    pid_t program = getpid(), supervisor = fork();
    if (supervisor < 0)
        fail("syncs: fork");
    if (supervisor == 0)
        supervise(program);
    execvp(arguments[2], arguments + 2);
    fail(arguments[2]);
}
