//! The transport between sidecars: calls are answered or accounted for, and nobody comes in who should not.
mod calls;
mod issuance;
mod listener;
mod proxy;
mod refusals;
mod renewal;
mod stored_certificates;
