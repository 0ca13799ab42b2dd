//! Keeps the client's settings, and chooses between the current and the previous credentials after a rotation.

use std::sync::Arc;

use http::HeaderMap;

use super::settings::Settings;

/// Shared by all connections.
#[derive(Debug)]
pub(super) struct Rotation {
    /// Has the delivery headers to try first.
    pub(super) settings: Arc<Settings>,
    other: Option<HeaderMap>,
    /// `settings` has the previous credentials.
    is_swapped: bool,
}

/// The credentials of one sibling's deliveries. Its command must get to try both, whatever other siblings swap meanwhile.
#[derive(Debug, Default)]
pub(super) struct Selection {
    sent: Option<Arc<Settings>>,
    retry_with: Option<HeaderMap>,
}

impl Rotation {
    pub(super) fn new(settings: Settings) -> Self {
        Self { settings: Arc::new(settings), other: None, is_swapped: false }
    }

    pub(super) fn configure(&mut self, settings: Settings) {
        let headers = &self.settings.deliver_headers;
        if *headers != settings.deliver_headers && !headers.is_empty() {
            self.other = Some(headers.clone());
            self.is_swapped = false;
        }
        self.settings = Arc::new(settings);
    }

    /// The settings for a sibling's next request.
    pub(super) fn select(&self, selection: &mut Selection) -> Arc<Settings> {
        let mut settings = Arc::clone(&self.settings);
        if let Some(other) = self.other.as_ref()
            && self.other == selection.retry_with
        {
            Arc::make_mut(&mut settings).deliver_headers.clone_from(other);
        }
        Arc::clone(selection.sent.insert(settings))
    }

    /// Discards the previous credentials once the application has accepted the current ones.
    pub(super) fn accepted(&mut self, used: &Arc<Settings>, selection: &mut Selection) {
        selection.retry_with = None;
        if !self.is_swapped && Arc::ptr_eq(&self.settings, used) {
            self.other = None;
        }
    }

    /// Switches to the other credentials, unless a sibling already has. Returns `false` if there are none.
    pub(super) fn swap(&mut self, selection: &mut Selection) -> bool {
        if selection.sent.take().is_none_or(|sent| sent.deliver_headers == self.settings.deliver_headers) {
            let Some(other) = &mut self.other else { return false };
            std::mem::swap(&mut Arc::make_mut(&mut self.settings).deliver_headers, other);
            self.is_swapped = !self.is_swapped;
        }
        selection.retry_with = Some(self.settings.deliver_headers.clone());
        true
    }
}
