//! The libFuzzer entry point of [`decree_fuzz::export`].

#![no_main]

use decree_fuzz::export::TARGET;

libfuzzer_sys::fuzz_target!(init: TARGET.init(), |input: &[u8]| TARGET.check(input));
