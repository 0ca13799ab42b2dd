//! A fuzz target is a list of formats. The first byte of an input selects the format that decodes the rest.

use std::fs;
use std::path::Path;

use rustix::process::{Resource, Rlimit, setrlimit};

/// The limit on the heap and other private memory. An allocation beyond it aborts the process.
///
/// libFuzzer's `-malloc_limit_mb` needs a sanitizer, and its `-rss_limit_mb` misses memory that is never written.
const MEMORY_LIMIT: u64 = 512 << 20;

/// One encoding.
#[derive(Debug)]
pub(crate) struct Format {
    pub(crate) name: &'static str,
    /// Returns whether the decoder accepts the input. Panics on a finding.
    pub(crate) check: fn(&[u8]) -> bool,
    /// Returns inputs that the decoder accepts.
    pub(crate) seeds: fn() -> Vec<Vec<u8>>,
}

/// The formats that one fuzzer explores.
#[derive(Debug)]
pub struct Target {
    pub(crate) name: &'static str,
    pub(crate) formats: &'static [Format],
}

impl Target {
    /// Adds the seeds to the directory that cargo-fuzz uses as the corpus, and limits the process's memory.
    ///
    /// # Panics
    /// Panics if either step fails.
    pub fn init(&self) {
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(self.name);
        fs::create_dir_all(&corpus).expect("create the corpus directory");
        for (selector, format) in (0..).zip(self.formats) {
            for (number, seed) in (format.seeds)().into_iter().enumerate() {
                let path = corpus.join(format!("seed-{}-{number}", format.name));
                fs::write(path, [vec![selector], seed].concat()).expect("write a seed");
            }
        }
        let limit = Rlimit { current: Some(MEMORY_LIMIT), maximum: Some(MEMORY_LIMIT) };
        setrlimit(Resource::Data, limit).expect("limit the memory");
    }

    /// Checks one input.
    ///
    /// # Panics
    /// Panics on a finding.
    pub fn check(&self, input: &[u8]) {
        if let Some((selector, rest)) = input.split_first() {
            (self.formats[usize::from(*selector) % self.formats.len()].check)(rest);
        }
    }

    /// Asserts that every seed is accepted, and checks its truncations to each multiple of `step`.
    #[cfg(test)]
    pub(crate) fn check_seeds(&self, step: usize) {
        for (selector, format) in (0..).zip(self.formats) {
            let seeds = (format.seeds)();
            assert!(!seeds.is_empty(), "{} has no seeds", format.name);
            for seed in seeds {
                assert!((format.check)(&seed), "{} rejects {}", format.name, seed.escape_ascii());
                let input = [vec![selector], seed].concat();
                for end in (0..input.len()).step_by(step) {
                    self.check(&input[..end]);
                }
            }
        }
    }
}
