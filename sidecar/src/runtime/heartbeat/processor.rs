//! Names the node's processor, so that the operator can tell whether replicas differ where their processors do.
//!
//! Numeric libraries choose their code by the processor, which changes the last digits of a model's scores.

use std::fs::File;
use std::io::Read;

use decree_wire::heartbeat::{Trouble, reason};

/// Covers the first core's entry in `/proc/cpuinfo`.
const MAX_BYTES: u64 = 8 << 10;
/// From the widest to the narrowest. Virtual machines with one model name can differ in these.
const VECTOR_EXTENSIONS: [&str; 7] = ["amx_tile", "avx512_vnni", "avx512f", "avx2", "avx", "sve2", "sve"];

pub(super) fn report() -> Option<Trouble> {
    let mut cpuinfo = String::new();
    File::open("/proc/cpuinfo").ok()?.take(MAX_BYTES).read_to_string(&mut cpuinfo).ok()?;
    Some(Trouble { reason: reason::PROCESSOR.into(), message: describe(&cpuinfo)? })
}

fn describe(cpuinfo: &str) -> Option<String> {
    let field = |wanted: &str| {
        let mut fields = cpuinfo.lines().filter_map(|line| line.split_once(':'));
        fields.find(|(name, _)| name.trim() == wanted).map(|(_, value)| value.trim())
    };
    let model = match field("CPU implementer").zip(field("CPU part")) {
        Some((implementer, part)) => format!("Arm {implementer}/{part}"),
        None => field("model name")?.to_owned(),
    };
    let flags = field("flags").or(field("Features")).unwrap_or_default();
    match VECTOR_EXTENSIONS.into_iter().find(|name| flags.split(' ').any(|flag| flag == *name)) {
        Some(extension) => Some(format!("{model} with {extension}")),
        None => Some(model),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_processor_is_named_by_its_model_and_its_widest_vectors() {
        let x86 = "model\t\t: 1\nmodel name\t: AMD EPYC 7R13\nflags\t\t: fpu avx avx2\n";
        assert_eq!(describe(x86).unwrap(), "AMD EPYC 7R13 with avx2");
        let arm = "Features\t: fp asimd\nCPU implementer\t: 0x41\nCPU part\t: 0xd0c\n";
        assert_eq!(describe(arm).unwrap(), "Arm 0x41/0xd0c");
        assert_eq!(describe(""), None);
    }
}
