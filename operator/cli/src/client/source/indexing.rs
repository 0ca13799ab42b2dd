//! Repeats a search while the agent indexes an old part of its log. Each search reads only a limited number of entries.

use std::time::Duration;

use anyhow::Result;
use tokio::time::{Instant, sleep};

use crate::util::output;

/// After this, the incomplete result is returned. Its notes say to ask again.
const TIMEOUT: Duration = Duration::from_secs(300);
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Returns the first result of `search` for which the agent had indexed enough.
pub(crate) async fn until_indexed<T>(
    search: impl AsyncFn() -> Result<T>,
    is_indexing: impl Fn(&T) -> bool,
) -> Result<T> {
    let deadline = Instant::now() + TIMEOUT;
    let mut found = search().await?;
    if is_indexing(&found) {
        output::note("Waiting for the agent to index this part of the log...");
    }
    while is_indexing(&found) && Instant::now() < deadline {
        sleep(RETRY_DELAY).await;
        found = search().await?;
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_search_is_repeated_until_it_is_complete_or_times_out() {
        let searches = Cell::new(0_u32);
        let search = async || Ok(searches.replace(searches.get() + 1));
        assert_eq!(until_indexed(&search, |earlier| *earlier < 3).await.unwrap(), 3);
        let started = Instant::now();
        until_indexed(&search, |_| true).await.unwrap();
        assert!(started.elapsed() >= TIMEOUT);
    }
}
