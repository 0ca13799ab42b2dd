//! Reads a process's memory and CPU usage from `/proc`.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};

/// `USER_HZ`, the unit of CPU times in `/proc`.
const TICKS_PER_SECOND: f64 = 100.0;

/// Measures a process's usage from the time of creation of this value.
#[derive(Debug)]
pub struct Usage {
    pid: u32,
    since: Instant,
    ticks: u64,
}

impl Usage {
    pub fn of(pid: u32) -> Result<Self> {
        Ok(Self { pid, since: Instant::now(), ticks: ticks(pid)? })
    }

    /// Returns the current resident memory in MB and the average CPU usage in cores.
    pub fn read(&self) -> Result<(f64, f64)> {
        Ok((mb(resident_kib(self.pid)?), self.cpu_time()?.div_duration_f64(self.since.elapsed())))
    }

    /// User and system time so far.
    pub fn cpu_time(&self) -> Result<Duration> {
        Ok(Duration::from_secs_f64((ticks(self.pid)? - self.ticks) as f64 / TICKS_PER_SECOND))
    }
}

/// Converts KiB to decimal megabytes.
pub fn mb(kib: u64) -> f64 {
    kib as f64 * 1024.0 / 1e6
}

/// Resident set size.
pub fn resident_kib(pid: u32) -> Result<u64> {
    status_kib(pid, "VmRSS:")
}

/// Peak resident set size.
pub fn peak_resident_kib(pid: u32) -> Result<u64> {
    status_kib(pid, "VmHWM:")
}

/// An estimate of the peak without the program's own pages: the peak resident set size, minus what is file-backed now.
pub fn peak_anonymous_kib(pid: u32) -> Result<u64> {
    Ok(peak_resident_kib(pid)?.saturating_sub(program_kib(pid)?))
}

/// File-backed resident memory, which is shared with other processes that run the same binary.
pub(crate) fn program_kib(pid: u32) -> Result<u64> {
    status_kib(pid, "RssFile:")
}

fn status_kib(pid: u32, field: &str) -> Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let line = line.with_context(|| format!("find {field}"))?;
    line.trim().trim_end_matches(" kB").parse().with_context(|| format!("read {line:?}"))
}

/// User plus system time (fields 14 and 15). Fields are counted after the name, which may contain spaces.
fn ticks(pid: u32) -> Result<u64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let (_, rest) = stat.rsplit_once(") ").context("read a process's times")?;
    let mut fields = rest.split(' ').skip(11);
    let mut next = || -> Result<u64> { Ok(fields.next().context("read a process's times")?.parse()?) };
    Ok(next()? + next()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resident_memory_exceeds_its_file_backed_part() {
        // A new process is still paging in its code, so read the smaller number first.
        let program = program_kib(std::process::id()).unwrap();
        let all = resident_kib(std::process::id()).unwrap();
        assert!(program > 0 && all > program, "{all} {program}");
        assert!(peak_resident_kib(std::process::id()).unwrap() > program);
    }
}
