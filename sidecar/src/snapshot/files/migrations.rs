//! Recognizes the rows in which migration tools record what they have applied.
//!
//! Every migration changes them, even one that only adds an index. They count in the hash like any others, so agents must
//! agree on them. They are left out only to decide whether a change has kept all earlier data.

use rusqlite::types::ValueRef;

use super::schema::{Schema, Table};
use super::sqlite::Database;

/// The tools' default table names, in lower case.
const TABLES: &[&str] = &[
    // Python: Alembic, Django, Aerich, yoyo and peewee-migrate
    "alembic_version",
    "django_migrations",
    "aerich",
    "_yoyo_log",
    "_yoyo_migration",
    "migratehistory",
    // Node: Prisma, Knex, Sequelize, Drizzle, Kysely and MikroORM
    "_prisma_migrations",
    "knex_migrations",
    "knex_migrations_lock",
    "sequelizemeta",
    "__drizzle_migrations",
    "kysely_migration",
    "mikro_orm_migrations",
    // Java: Flyway and Liquibase
    "flyway_schema_history",
    "databasechangelog",
    "databasechangeloglock",
    // Rails, Ecto, golang-migrate and dbmate
    "schema_migrations",
    // goose, sqlx, Diesel, SeaORM, Entity Framework and Doctrine
    "goose_db_version",
    "_sqlx_migrations",
    "__diesel_schema_migrations",
    "seaql_migrations",
    "__efmigrationshistory",
    "doctrine_migration_versions",
];
/// An application's own table could have this name too, so it must also have TypeORM's or Laravel's columns.
const GENERIC_TABLE: &str = "migrations";
const GENERIC_COLUMNS: [[&str; 3]; 2] = [["id", "name", "timestamp"], ["batch", "id", "migration"]];
/// SQLite keeps the counter of each `AUTOINCREMENT` table here.
const SEQUENCES: &str = "sqlite_sequence";

/// A table that holds records of migrations.
#[derive(Clone, Debug)]
pub(super) struct Records {
    pub(super) table: String,
    /// The hash of all its rows.
    pub(super) whole: u128,
    /// The hash of the rows that are not such records.
    pub(super) rest: u128,
}

/// Reads the tables in `schema` that hold records of migrations.
pub(super) fn read(database: &Database, schema: &Schema) -> rusqlite::Result<Vec<Records>> {
    let tables = || schema.objects.iter().filter_map(|object| object.table.as_ref());
    let mut found = Vec::new();
    for table in tables().filter(|table| belongs_to_tool(table)) {
        found.push(Records {
            table: table.name.clone(),
            whole: database.table_hash(table.clone())?,
            rest: 0,
        });
    }
    if !found.is_empty()
        && let Some(sequences) = tables().find(|table| table.name == SEQUENCES)
        && let Some(name) = sequences.columns.iter().position(|column| column.name == "name")
    {
        let mut counters = Records { table: SEQUENCES.into(), whole: 0, rest: 0 };
        database.scan(sequences, |hash, row| {
            let owner = row.get_ref(name)?;
            counters.whole = counters.whole.wrapping_add(hash);
            if found.iter().all(|records| owner != ValueRef::Text(records.table.as_bytes())) {
                counters.rest = counters.rest.wrapping_add(hash);
            }
            Ok(())
        })?;
        found.push(counters);
    }
    Ok(found)
}

fn belongs_to_tool(table: &Table) -> bool {
    let has_columns = |names: &[&str; 3]| table.columns.iter().map(|column| &column.name).eq(names);
    TABLES.iter().any(|name| table.name.eq_ignore_ascii_case(name))
        || table.name == GENERIC_TABLE && GENERIC_COLUMNS.iter().any(has_columns)
}
