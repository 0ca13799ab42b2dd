package dev.decree.hook.libraries;

import dev.decree.hook.support.Status;
import java.util.HashMap;
import java.util.Map;

/**
 * Warns when the application loads a library whose values the hook cannot make equal. Most of them keep a counter or
 * a node ID for the whole process, which no snapshot has.
 *
 * <p>These are not rules, because the hook fails if it cannot edit a class that has one.
 */
public final class Uncovered {
    private final Map<String, String> subjects = new HashMap<>();

    public Uncovered() {
        add("ObjectId in bson", "org/bson/types/ObjectId");
        add(
                "time-based UUIDs in java-uuid-generator",
                "com/fasterxml/uuid/impl/TimeBasedEpochGenerator",
                "com/fasterxml/uuid/impl/TimeBasedGenerator",
                "com/fasterxml/uuid/impl/TimeBasedReorderedGenerator");
        add(
                "time-based UUIDs in uuid-creator",
                "com/github/f4b6a3/uuid/factory/AbstTimeBasedFactory",
                "com/github/f4b6a3/uuid/factory/standard/TimeOrderedEpochFactory");
        add("time-based UUIDs in Cassandra's driver", "com/datastax/oss/driver/api/core/uuid/Uuids");
        add("version 1 UUIDs in Hibernate", "org/hibernate/id/uuid/CustomVersionOneStrategy");
        add("monotonic ULIDs in ulid-creator", "com/github/f4b6a3/ulid/UlidFactory$MonotonicFunction");
        add("IDs in hypersistence-tsid", "io/hypersistence/tsid/TSID$Factory");
        add("Snowflake IDs in MyBatis-Plus", "com/baomidou/mybatisplus/core/toolkit/Sequence");
        add("SQL's time and random functions in DuckDB", "org/duckdb/DuckDBConnection");
        add("RateLimiter's decisions in Guava", "com/google/common/util/concurrent/RateLimiter");
        add("RateLimiter's decisions in Resilience4j", "io/github/resilience4j/ratelimiter/internal/AtomicRateLimiter");
    }

    private void add(String subject, String... classNames) {
        for (String className : classNames) {
            subjects.put(className, subject);
        }
    }

    /** Takes the internal name of a class that is loading. */
    public void warnIfListed(String className) {
        String subject = subjects.get(className);
        if (subject != null) {
            Status.warnUncovered(subject);
        }
    }
}
