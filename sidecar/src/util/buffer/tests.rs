//! Tests of the budget and the spool, each with a pool of its own.

use xxhash_rust::xxh3::xxh3_64;

use super::*;

const BUDGET: usize = 256 << 10;
const IDLE: Usage = Usage { in_memory: 0, spooled: 0 };

fn pool(folder: &Path, limit: Option<u64>) -> BufferPool {
    BufferPool::new(BUDGET, Some(Spool::start(folder, limit)))
}

fn filled(pool: &BufferPool, size: usize) -> BufferedBytes {
    let mut buffer = pool.buffer();
    let content = vec![7; size];
    for piece in content.chunks(8 << 10) {
        buffer.push(piece);
    }
    let bytes = buffer.freeze();
    assert_eq!(bytes[..], content);
    bytes
}

#[tokio::test]
async fn buffers_keep_their_content_and_together_stay_within_the_budget() {
    let folder = tempfile::tempdir().unwrap();
    let pool = pool(folder.path(), None);
    let mut seed = 0_u64;
    let mut below = |bound: usize| {
        seed += 1;
        xxh3_64(&seed.to_le_bytes()) as usize % bound
    };
    let mut buffers: Vec<_> = (0..16).map(|_| (pool.buffer(), Vec::new())).collect();
    let mut most_spooled = 0;
    for step in 0..1000 {
        let (buffer, expected) = &mut buffers[below(16)];
        let data = vec![step as u8; below(20_000)];
        match below(20) {
            0 => {
                let frozen = buffer.take().freeze();
                assert_eq!(frozen[..], std::mem::take(expected));
                continue;
            }
            1..10 => buffer.push(&data),
            _ => buffer.append(data.clone().into()).await,
        }
        expected.extend(data);
        assert_eq!(&buffer[..], expected);
        assert!(pool.usage().in_memory <= BUDGET && !pool.is_short(), "{:?}", pool.usage());
        most_spooled = most_spooled.max(pool.usage().spooled);
    }
    assert!(most_spooled > BUDGET);
    drop(buffers);
    assert_eq!(pool.usage(), IDLE);
}

#[test]
fn a_buffer_counts_until_its_last_slice_is_dropped_unless_it_is_small() {
    let folder = tempfile::tempdir().unwrap();
    let pool = pool(folder.path(), None);
    let slices = [SMALL_BYTES, 100_000, 2 * BUDGET].map(|size| filled(&pool, size).slice(1..2));
    assert_eq!(pool.usage(), Usage { in_memory: 100_000, spooled: 2 * BUDGET });
    assert_eq!(slices.each_ref().map(BufferedBytes::is_spooled), [false, false, true]);
    drop(slices);
    assert_eq!(pool.usage(), IDLE);
}

#[test]
fn the_spool_leaves_the_volumes_reserve_and_is_short_until_its_buffers_are_dropped() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("log"), vec![1; 3 << 20]).unwrap();
    // The reserve is 1 MiB, which leaves 4.
    let pool = pool(folder.path(), Some(8 << 20));
    let first = filled(&pool, 1 << 20);
    assert!(!pool.is_short());
    let second = filled(&pool, 2 << 20);
    assert!(pool.is_short());
    let beyond = filled(&pool, 3 << 19);
    assert_eq!(pool.usage(), Usage { in_memory: 3 << 19, spooled: 3 << 20 });
    drop((first, second));
    assert!(pool.is_short(), "the memory still exceeds its budget");
    drop(beyond);
    assert_eq!((pool.is_short(), pool.usage()), (false, IDLE));
}

#[test]
fn a_buffer_stays_in_memory_while_the_volume_fails() {
    let folder = tempfile::tempdir().unwrap();
    let state = folder.path().join("state");
    let pool = pool(&state, None);
    std::fs::remove_dir(&state).unwrap();
    std::fs::write(&state, "not a directory").unwrap();
    let _held = filled(&pool, 2 * BUDGET);
    assert_eq!((pool.is_short(), pool.usage()), (true, Usage { in_memory: 2 * BUDGET, spooled: 0 }));
}

#[test]
fn the_spool_ends_with_the_last_buffer_of_its_pool() {
    let folder = tempfile::tempdir().unwrap();
    let pool = pool(folder.path(), None);
    let spool = Arc::downgrade(pool.0.spool.as_ref().unwrap());
    let held = filled(&pool, 2 * BUDGET);
    drop(pool);
    assert_eq!(spool.upgrade().unwrap().used(), held.len());
    drop(held);
    // Its thread holds it during a check.
    while spool.strong_count() > 0 {
        std::thread::yield_now();
    }
}

#[test]
fn spooled_bytes_compare_and_serialize_like_any_others() {
    let folder = tempfile::tempdir().unwrap();
    let spooled = filled(&pool(folder.path(), None), 2 * BUDGET);
    let encoded = postcard::to_stdvec(&spooled).unwrap();
    assert!(encoded == postcard::to_stdvec(&spooled.clone().into_bytes()).unwrap());
    let decoded: BufferedBytes = postcard::from_bytes(&encoded).unwrap();
    assert!(decoded == spooled && spooled.is_spooled() && !decoded.is_spooled());
}
