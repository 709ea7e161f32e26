//! Rows of `storagemigration.k8s.io`.

use super::prepare;
use super::row::Group;
use crate::resource::{ALL_METADATA, Resource, Strategy};
use crate::table::cluster as table;
use crate::validation::storagemigration;

const V1_BETA1: Group = Group::at("storagemigration.k8s.io", "v1beta1");

/// All rows, by name.
pub(super) fn rows() -> Vec<Resource> {
    let migration = Strategy {
        prepare_create: prepare::empty_status,
        status_keeps: ALL_METADATA,
        validate: storagemigration::validate_migration,
        validate_update: storagemigration::validate_migration_update,
        validate_status_update: storagemigration::validate_migration_status,
        row: table::migration,
        ..Strategy::default()
    };
    vec![
        V1_BETA1
            .cluster("StorageVersionMigration", "storageversionmigrations", &[], table::migration_columns, migration)
            .with_status(),
    ]
}
