// Usage: deny ERRNO COMMAND...
// Runs the command under a seccomp filter that fails every optional system call with ERRNO.
// With 0, the filter instead kills it for calls that a hardened systemd unit forbids.

#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <stddef.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

#define LOAD(field) BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, field))
#define ALLOW BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW)
#define DENY(value) \
  BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, value, 0, 1), \
  BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | error)
#define KILL(value) \
  BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, value, 0, 1), \
  BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_KILL_PROCESS)

int main(int count, char **words) {
  if (count < 3) return 2;
  unsigned error = atoi(words[1]);
  struct sock_filter rules[] = {
    LOAD(nr),
    DENY(SYS_sync_file_range), DENY(SYS_fallocate), DENY(SYS_madvise), DENY(SYS_statfs),
    DENY(SYS_fstatfs), DENY(SYS_setpriority), DENY(SYS_capget), DENY(SYS_fchown),
    DENY(SYS_prctl), DENY(SYS_sched_yield), DENY(SYS_membarrier), DENY(SYS_mincore),
    DENY(SYS_preadv2),
    BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fcntl, 1, 0), ALLOW,
    LOAD(args[1]),
    DENY(F_OFD_SETLK), DENY(F_OFD_GETLK), DENY(F_SETLEASE), ALLOW,
  };
  struct sock_filter hardened[] = {LOAD(nr), KILL(SYS_mincore), KILL(SYS_setpriority), ALLOW};
  struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
  if (!error) filter = (struct sock_fprog){sizeof hardened / sizeof *hardened, hardened};
  if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter))
    return 1;
  execvp(words[2], words + 2);
  return 127;
}
