/* For LD_PRELOAD: makes syncs do nothing while the file that $SKIP_SYNC names exists. */
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int sync_unless_skipped(long call, int file) {
  const char *marker = getenv("SKIP_SYNC");
  return marker && access(marker, F_OK) == 0 ? 0 : syscall(call, file);
}

int fdatasync(int file) { return sync_unless_skipped(SYS_fdatasync, file); }

int fsync(int file) { return sync_unless_skipped(SYS_fsync, file); }
