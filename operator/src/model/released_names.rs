//! Released names of the model's methods. They are not in `compat`, which needs the feature `controller`.

use super::conditions::{Problem, ValidationErrors};
use super::spec::Access;

impl ValidationErrors {
    #[doc(hidden)]
    pub fn unless(&mut self, condition: bool, error: impl Into<String>) {
        self.require(condition, error);
    }

    #[doc(hidden)]
    #[must_use]
    pub fn all(self) -> Option<String> {
        self.into_message()
    }
}

impl Problem {
    #[doc(hidden)]
    #[must_use]
    pub fn person(reason: &'static str, message: String) -> Self {
        Self::needs_action(reason, message)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn time(reason: &'static str, message: String) -> Self {
        Self::transient(reason, message)
    }
}

impl Access {
    #[doc(hidden)]
    #[must_use]
    pub fn has_name(&self) -> bool {
        self.authenticates()
    }
}
