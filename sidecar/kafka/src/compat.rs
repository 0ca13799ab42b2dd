//! Hidden forwards that keep released names compiling. Do not use them in new code.

pub(crate) mod in_root {
    pub use crate::allocator::trim_heap_periodically as give_back;
    #[cfg(feature = "client")]
    pub use crate::{multi_reader::TopicEvent as Heard, propagation::PropagationWaiter as Everywhere};
}

#[cfg(feature = "client")]
mod methods {
    use crate::{Admin, Error, PropagationWaiter, Reader, ReaderSettings, Result, Right};

    impl Admin {
        #[doc(hidden)]
        pub async fn may(&self, name: &str, rights: &[Right]) -> Result<()> {
            self.check_acls(name, rights).await
        }
    }

    impl PropagationWaiter {
        #[doc(hidden)]
        pub async fn known(&self, topic: &str) -> Result<String> {
            self.wait_created(topic).await
        }

        #[doc(hidden)]
        pub async fn gone(&self, topic: &str) -> Result<()> {
            self.wait_deleted(topic).await
        }
    }

    impl Reader {
        #[doc(hidden)]
        pub fn uncommitted(&mut self) -> Option<Error> {
            self.take_commit_error()
        }
    }

    impl ReaderSettings {
        #[doc(hidden)]
        pub fn of_incarnation(self, topic_id: impl Into<String>) -> Self {
            self.with_topic_id(topic_id)
        }
    }
}
