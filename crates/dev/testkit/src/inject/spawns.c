/* Preloaded library that holds a server's thread `apply` whenever it starts another thread.
 *
 * While the file `armed` exists in the directory $SPAWNS_DIR, each such call creates the file `held`
 * there, and waits until that is removed. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <unistd.h>

enum { POLL_MICROS = 2000 };

typedef int create_fn(pthread_t *, const pthread_attr_t *, void *(*)(void *), void *);

static void hold(const char *dir) {
    char armed[PATH_MAX], held[PATH_MAX];
    snprintf(armed, sizeof armed, "%s/armed", dir);
    snprintf(held, sizeof held, "%s/held", dir);
    if (access(armed, F_OK))
        return;
    close(open(held, O_CREAT | O_WRONLY | O_CLOEXEC, 0600));
    while (!access(armed, F_OK) && !access(held, F_OK))
        usleep(POLL_MICROS);
}

int pthread_create(pthread_t *thread, const pthread_attr_t *attributes, void *(*run)(void *), void *argument) {
    const char *dir = getenv("SPAWNS_DIR");
    char name[16] = "";
    if (dir && !prctl(PR_GET_NAME, name) && !strcmp(name, "apply"))
        hold(dir);
    return ((create_fn *)dlsym(RTLD_NEXT, "pthread_create"))(thread, attributes, run, argument);
}
