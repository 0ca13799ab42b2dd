//! The commands. Each one's path gives the sizes of its parts, so the client, the application and the model can all
//! check what they receive.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use decree_e2e::util::random::SeededRng;

/// The class's `concurrency`.
pub(super) const KEYS: usize = 64;
/// The number of commands in a wave of one part's largest size. All but the bodies then add up to 128 MiB or more.
const LARGEST_AT_ONCE: [(Part, usize); 4] =
    [(Part::Body, KEYS), (Part::Prompt, 8), (Part::Answer, 8), (Part::Response, 16)];
const SMALL: usize = 100;
/// Each command's contents start at another place in [`TEXT`].
const MAX_COMMANDS: usize = 4096;

/// Random Base64, like a photo in JSON. Compression saves only a quarter of it.
static TEXT: LazyLock<String> = LazyLock::new(|| {
    let mut rng = SeededRng::new(0);
    let mut bytes = Vec::new();
    while bytes.len() < (Part::Answer.largest() + MAX_COMMANDS) / 4 * 3 {
        bytes.extend_from_slice(&rng.below(u64::MAX).to_le_bytes());
    }
    STANDARD.encode(bytes)
});

#[derive(Clone, Copy, Debug)]
pub(super) enum Part {
    /// The client's request.
    Body,
    /// The request of the recorded call.
    Prompt,
    /// The response to the recorded call.
    Answer,
    /// The application's response.
    Response,
}

impl Part {
    const ALL: [Self; 4] = [Self::Body, Self::Prompt, Self::Answer, Self::Response];

    /// The limits that the manual gives for the default settings.
    fn largest(self) -> usize {
        match self {
            Self::Body => 1_032_192,
            Self::Prompt | Self::Answer => 16 << 20,
            Self::Response => 8 << 20,
        }
    }

    fn medium(self, rng: &mut SeededRng) -> usize {
        self.largest().min(2_000_000 + rng.below(1_000_000) as usize)
    }
}

#[derive(Clone, Debug)]
pub(super) struct Command {
    pub(super) key: usize,
    pub(super) id: usize,
    /// The bytes of each [`Part`].
    sizes: [usize; 4],
}

impl Command {
    fn small(key: usize) -> Self {
        static IDS: AtomicUsize = AtomicUsize::new(0);
        Self { key, id: IDS.fetch_add(1, Ordering::Relaxed), sizes: [SMALL; 4] }
    }

    fn with(mut self, part: Part, size: usize) -> Self {
        self.sizes[part as usize] = size;
        self
    }

    pub(super) fn path(&self) -> String {
        let [body, prompt, answer, response] = self.sizes;
        format!("/keys/{}/{}/{body}/{prompt}/{answer}/{response}", self.key, self.id)
    }

    pub(super) fn of_path(path: &str) -> Result<Self> {
        let numbers = path.split('/').skip(2).map(str::parse).collect::<Result<Vec<usize>, _>>()?;
        let [key, id, sizes @ ..] = <[usize; 6]>::try_from(numbers).ok().context("find six numbers")?;
        Ok(Self { key, id, sizes })
    }

    pub(super) fn content(&self, part: Part) -> &'static str {
        &TEXT[self.id..][..self.sizes[part as usize]]
    }
}

/// Groups of commands to send at once, with their titles, in a random order. Each group fills one kind of buffer.
pub(super) fn waves(rng: &mut SeededRng) -> Vec<(String, Vec<Command>)> {
    let mut waves = Vec::new();
    for (part, count) in LARGEST_AT_ONCE {
        let commands = (0..count).map(|key| Command::small(key).with(part, part.largest()));
        waves.push((format!("{count} times the largest {part:?}"), commands.collect()));
    }
    for part in [Part::Prompt, Part::Answer, Part::Response] {
        let commands = (0..KEYS).map(|key| Command::small(key).with(part, part.medium(rng)));
        waves.push((format!("{KEYS} times a medium {part:?}"), commands.collect()));
    }
    waves.sort_by_cached_key(|_| rng.below(u64::MAX));
    waves
}

/// One command for each key. Two have the largest size in every part, and the others are large in one random part.
pub(super) fn mix(rng: &mut SeededRng) -> Vec<Command> {
    let mut commands = Vec::new();
    for key in 0..KEYS {
        let part = Part::ALL[rng.below(4) as usize];
        let command = Command::small(key);
        commands.push(match key {
            0..2 => Command { sizes: Part::ALL.map(Part::largest), ..command },
            2..8 => command.with(part, part.largest()),
            _ => command.with(part, part.medium(rng)),
        });
    }
    commands.sort_by_cached_key(|_| rng.below(u64::MAX));
    commands
}
