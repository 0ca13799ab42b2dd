//! For how long a command can make recorded calls.

use decree_wire::attributes::name;
use decree_wire::command::Command;
use decree_wire::hook::{Capability, decode_entropy};
use decree_wire::settings::ClassSettings;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum CallSpan {
    /// Until its response. The record of its status closes its calls.
    #[default]
    Response,
    /// Until its handler ends. The status must not wait for that, so a separate note closes its calls.
    Handler,
}

impl CallSpan {
    /// For a command as it is delivered. In a snapshot, it may predate the class's generator.
    pub(crate) fn of_command(command: &Command) -> Self {
        Self::of_generator(generator(command))
    }

    pub(crate) fn of_class(class: &ClassSettings) -> Self {
        Self::of_generator(class.extensions.deterministic.as_ref().map(|hook| hook.generator))
    }

    fn of_generator(generator: Option<u32>) -> Self {
        match generator {
            Some(generator) if Capability::HandlerCalls.is_in(generator) => Self::Handler,
            _ => Self::Response,
        }
    }
}

/// The generator with which `command` is delivered, if its class has a hook.
pub(crate) fn generator(command: &Command) -> Option<u32> {
    decode_entropy(command.extensions.get(name::ENTROPY)?).map(|(generator, _)| generator)
}
