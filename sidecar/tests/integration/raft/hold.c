/* For LD_PRELOAD: stalls fsync while the file `hold` exists in the working directory.
 * Creates the file `held` there when a call is stalled. */
#include <fcntl.h>
#include <sys/syscall.h>
#include <unistd.h>

/* Two minutes: a test that failed meanwhile must still end. */
static void wait_for_disk(void) {
  for (int tries = 0; tries < 120000 && access("hold", F_OK) == 0; tries++) {
    close(creat("held", 0600));
    usleep(1000);
  }
}

int fdatasync(int file) {
  wait_for_disk();
  return syscall(SYS_fdatasync, file);
}

int fsync(int file) {
  wait_for_disk();
  return syscall(SYS_fsync, file);
}
