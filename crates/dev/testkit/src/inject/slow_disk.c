/* Launcher that delays every fsync and fdatasync of a program:
 *
 *     slow_disk CONTROL MICROSECONDS PROGRAM [ARGUMENT...]
 *
 * The file CONTROL, if it exists, holds a delay that replaces MICROSECONDS. A seccomp filter passes
 * both calls to a supervisor process, which lets them continue after the delay. PROGRAM keeps the
 * launcher's PID. Needs Linux 5.19, but no privileges. */
#define _GNU_SOURCE
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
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
static long initial_micros;

static void fail(const char *what) {
    perror(what);
    _exit(127);
}

/* Installs the filter and returns the descriptor that receives its notifications. */
static int intercept_syncs(void) {
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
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

static long delay_micros(void) {
    long micros;
    FILE *file = fopen(control, "r");
    if (!file || fscanf(file, "%ld", &micros) != 1)
        micros = initial_micros;
    if (file)
        fclose(file);
    return micros;
}

/* Lets one sync continue after the delay, and frees its notification. */
static void *delay_sync(void *argument) {
    struct seccomp_notif *call = argument;
    struct seccomp_notif_resp response = {.id = call->id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
    long micros = delay_micros();
    struct timespec time = {micros / 1000000, micros % 1000000 * 1000};
    if (micros > 0)
        nanosleep(&time, NULL);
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
            fail("slow_disk: calloc");
        if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, call)) {
            if (errno != EINTR && errno != ENOENT)
                fail("slow_disk: receive a notification");
            free(call);
        } else if ((errno = pthread_create(&thread, NULL, delay_sync, call))) {
            fail("slow_disk: pthread_create");
        } else {
            pthread_detach(thread);
        }
    }
}

int main(int count, char **arguments) {
    if (count < 4) {
        fputs("usage: slow_disk CONTROL MICROSECONDS PROGRAM [ARGUMENT...]\n", stderr);
        return 2;
    }
    control = arguments[1];
    initial_micros = atol(arguments[2]);
    if ((listener = intercept_syncs()) < 0)
        fail("slow_disk: install a seccomp filter (needs Linux 5.19)");
    pid_t program = getpid(), supervisor = fork();
    if (supervisor < 0)
        fail("slow_disk: fork");
    if (supervisor == 0)
        supervise(program);
    execvp(arguments[3], arguments + 3);
    fail(arguments[3]);
}
