//! Reads and writes the hashes in Redis. Every write is "set if greater" or "delete unless greater", so repeating one
//! is harmless. Every command has one key, because a sharded server rejects keys from different hash slots.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use decree_wire::crdt::{Fields, ObjectId, Shards};
use redis::aio::MultiplexedConnection;
use redis::{RedisResult, Value};

use super::connect::{RESPONSE_TIMEOUT, connect};
use super::settings::Settings;

/// Key: the hash. Arguments: pairs of field and value.
const RAISE: &str = "
for i = 1, #ARGV, 2 do
  if (tonumber(redis.call('HGET', KEYS[1], ARGV[i])) or -1) < tonumber(ARGV[i + 1]) then
    redis.call('HSET', KEYS[1], ARGV[i], ARGV[i + 1])
  end
end";

/// Key: the hash. Arguments: pairs of field and value.
const DELETE: &str = "
for i = 1, #ARGV, 2 do
  if (tonumber(redis.call('HGET', KEYS[1], ARGV[i])) or 0) <= tonumber(ARGV[i + 1]) then
    redis.call('HDEL', KEYS[1], ARGV[i])
  end
end";

/// Key: the lease. Arguments: the holder and the duration in milliseconds.
const LEASE: &str = "
local holder = redis.call('GET', KEYS[1])
if holder and holder ~= ARGV[1] then return 0 end
redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
return 1";

/// Fields per script call. A script blocks every other Redis client while it runs.
const FIELDS_PER_CALL: usize = 1000;

/// Time that each field adds to the response timeout, which includes decoding the response. With a fixed timeout, a
/// sidecar that is short of CPU would never finish reading a large set.
const TIME_PER_FIELD: Duration = Duration::from_micros(100);
/// Leaves a request that waits for a hanging Redis enough time to be served from the disk.
const MAX_RESPONSE_TIMEOUT: Duration = Duration::from_secs(6);

/// One connection. After an error, drop it and connect again, because the primary may have changed.
#[derive(Debug)]
pub(super) struct RedisStore {
    connection: MultiplexedConnection,
    settings: Arc<Settings>,
    /// The response timeout for the amount of data in Redis. It is the maximum until that amount is known.
    timeout: Duration,
}

impl RedisStore {
    pub(super) async fn open(settings: Arc<Settings>) -> Result<Self, String> {
        Ok(Self { connection: connect(&settings).await?, settings, timeout: MAX_RESPONSE_TIMEOUT })
    }

    /// Writes `changes`, then reads the objects in `read`, in one round trip. A missing object has no fields.
    pub(super) async fn exchange(
        &mut self,
        changes: &Shards,
        read: &BTreeSet<ObjectId>,
    ) -> Result<Shards, String> {
        let mut pipeline = redis::pipe();
        let mut keys = Vec::new();
        for (id, fields) in &changes.0 {
            let key = self.settings.object_key(id);
            for chunk in fields.0.iter().collect::<Vec<_>>().chunks(FIELDS_PER_CALL) {
                pipeline.cmd("EVAL").arg(RAISE).arg(1).arg(&key).arg(chunk);
                keys.push(key.clone());
            }
        }
        if !changes.0.is_empty() {
            // If only this is lost, the next repair misses the objects and writes them again.
            let ids: Vec<String> = changes.0.keys().map(ToString::to_string).collect();
            pipeline.cmd("SADD").arg(self.settings.index_key()).arg(ids);
            keys.push(self.settings.index_key());
        }
        let writes = keys.len();
        for id in read {
            let key = self.settings.object_key(id);
            pipeline.cmd("HGETALL").arg(&key);
            keys.push(key);
        }
        if keys.is_empty() {
            return Ok(Shards::default());
        }
        self.set_timeout(self.timeout.max(response_timeout(changes)));
        let replies: Vec<RedisResult<Value>> =
            pipeline.ignore_errors().query_async(&mut self.connection).await.map_err(|e| e.to_string())?;
        let replies =
            replies.into_iter().zip(keys).map(|(reply, key)| reply.map_err(|e| format!("key {key}: {e}")));
        let replies: Vec<Value> = replies.collect::<Result<_, _>>()?;
        let objects = read.iter().zip(replies.into_iter().skip(writes));
        objects.map(|(id, reply)| Ok((id.clone(), fields(reply)?))).collect::<Result<_, _>>().map(Shards)
    }

    /// Deletes these fields, except those whose value has grown since.
    pub(super) async fn delete(&mut self, reclaimed: &Shards) -> Result<(), String> {
        for (id, fields) in &reclaimed.0 {
            // In this order, an addition goes before its removal.
            for chunk in fields.0.iter().collect::<Vec<_>>().chunks(FIELDS_PER_CALL) {
                let mut script = redis::cmd("EVAL");
                script.arg(DELETE).arg(1).arg(self.settings.object_key(id)).arg(chunk);
                script.exec_async(&mut self.connection).await.map_err(|error| error.to_string())?;
            }
        }
        Ok(())
    }

    /// Reads every object in the index.
    pub(super) async fn read_all(&mut self) -> Result<Shards, String> {
        let mut members = redis::cmd("SMEMBERS");
        let ids = members.arg(self.settings.index_key()).query_async(&mut self.connection).await;
        let ids: Vec<String> = ids.map_err(|error| error.to_string())?;
        let ids = ids.into_iter().filter_map(|id| ObjectId::try_from(id).ok()).collect();
        let found = self.exchange(&Shards::default(), &ids).await?;
        self.set_timeout(response_timeout(&found));
        Ok(found)
    }

    fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
        self.connection.set_response_timeout(timeout);
    }

    /// Takes or renews the aggregator's lease. Returns whether `holder` has it.
    pub(super) async fn lease(&mut self, holder: &str, duration: Duration) -> Result<bool, String> {
        let mut script = redis::cmd("EVAL");
        script
            .arg(LEASE)
            .arg(1)
            .arg(self.settings.lease_key())
            .arg(holder)
            .arg(duration.as_millis().to_string());
        script.query_async(&mut self.connection).await.map_err(|error| error.to_string())
    }
}

/// The timeout for a round trip that transfers `shards`.
fn response_timeout(shards: &Shards) -> Duration {
    let count: usize = shards.0.values().map(|fields| fields.0.len()).sum();
    let allowance = TIME_PER_FIELD * u32::try_from(count).unwrap_or(u32::MAX);
    (RESPONSE_TIMEOUT + allowance).min(MAX_RESPONSE_TIMEOUT)
}

/// Parses a hash. Ignores fields that are not UTF-8 or whose value is not a non-negative integer, because other
/// clients may keep anything in an adopted hash.
fn fields(reply: Value) -> Result<Fields, String> {
    let pairs: Vec<(Vec<u8>, Vec<u8>)> = redis::from_redis_value(reply).map_err(|error| error.to_string())?;
    let parse = |(field, value): (Vec<u8>, Vec<u8>)| {
        Some((String::from_utf8(field).ok()?, str::from_utf8(&value).ok()?.parse().ok()?))
    };
    Ok(Fields(pairs.into_iter().filter_map(parse).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_response_timeout_grows_with_the_data_up_to_a_limit() {
        for (count, seconds) in [(0, 1), (10_000, 2), (60_000, 6)] {
            let fields = Fields((0..count).map(|n| (format!("+p:{n}"), 1)).collect());
            let shards = Shards([("set:s".to_owned().try_into().unwrap(), fields)].into());
            assert_eq!(response_timeout(&shards), Duration::from_secs(seconds), "{count} fields");
        }
    }
}
