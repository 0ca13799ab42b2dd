//! Applied commands with larger bodies against puts of the same size in etcd, with the peak memory of both.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use decree_bench::builds::Build;
use decree_bench::clients::{Load, Sample};
use decree_bench::rates::{Rates, with_clients};
use decree_bench::results::Quantity;
use decree_bench::sidecars::Group;
use decree_e2e::util::random::SeededRng;
use decree_e2e::util::usage;
use http_body_util::Full;
use hyper::Request;
use hyper::header::{CONTENT_TYPE, HOST};

use crate::commands::{Delivery, start_groups};
use crate::etcd;

/// The default limit on a command's body.
pub(crate) const MAX_KILOBYTES: i64 = 1032;
/// Bodies repeat only after this many bytes, so that compression gains nothing.
const RANDOM_BYTES: usize = 16 << 20;

/// Successive slices of random bytes.
#[derive(Clone)]
struct Bodies {
    random: Bytes,
    size: usize,
    taken: Arc<AtomicUsize>,
}

impl Bodies {
    fn next(&self) -> Bytes {
        let start = self.taken.fetch_add(self.size, Ordering::Relaxed) % (self.random.len() - self.size);
        self.random.slice(start..start + self.size)
    }
}

pub(crate) async fn compare(rates: &Rates, builds: &[Build], etcd: &Path, kilobytes: &[u16]) -> Result<()> {
    let mut rng = SeededRng::new(0);
    let random: Bytes = (0..RANDOM_BYTES / 8).flat_map(|_| rng.below(u64::MAX).to_le_bytes()).collect();
    for &kilobytes in kilobytes {
        let bodies =
            Bodies { random: random.clone(), size: usize::from(kilobytes) * 1000, taken: Arc::default() };
        for &clients in &rates.clients {
            compare_row(rates, builds, etcd, &bodies, clients).await?;
        }
    }
    Ok(())
}

/// Each row has new processes, because a peak lasts for a process's life.
async fn compare_row(
    rates: &Rates,
    builds: &[Build],
    etcd: &Path,
    bodies: &Bodies,
    clients: usize,
) -> Result<()> {
    let etcd = etcd::Cluster::start(etcd, Duration::ZERO).await?;
    let groups = start_groups(builds, Delivery::OneByOne).await?;
    let work = with_clients(&format!("Bodies of {}", size_name(bodies.size)), clients);
    let apply = async |group: &Group, load| post(group, bodies.clone(), load).await;
    let put = async |load| {
        let bodies = bodies.clone();
        etcd.write(load, move || bodies.next()).await
    };
    let mut rows = rates.measure(&work, clients, &groups, apply, etcd::NAME, put).await?;
    for (row, (_, group)) in rows.iter_mut().zip(&groups) {
        row.measured.details.push(highest_peak(&group.pids())?);
        row.baseline.details.push(highest_peak(&etcd.pids())?);
    }
    rates.report.add(&work, etcd::NAME, Quantity::Rate, &rows)
}

async fn post(group: &Group, bodies: Bodies, load: Load) -> Result<Sample> {
    let request = move || {
        let head = Request::post("/v1/commands").header(HOST, "bench");
        Ok(head.header(CONTENT_TYPE, "application/octet-stream").body(Full::new(bodies.next()))?)
    };
    let sample = load.send(&group.apis(), &group.pids(), 200, request).await?;
    sample.settle(&group.apis()).await
}

fn size_name(bytes: usize) -> String {
    if bytes == 1_000_000 { "1 MB".into() } else { format!("{} KB", bytes / 1000) }
}

/// Leaves out mapped files, such as the program and etcd's database.
fn highest_peak(pids: &[u32]) -> Result<String> {
    let mut highest = 0;
    for &pid in pids {
        highest = highest.max(usage::peak_anonymous_kib(pid)?);
    }
    Ok(format!("{} MiB", highest >> 10))
}
