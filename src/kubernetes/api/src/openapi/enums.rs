//! Which fields of built-in kinds take one of a few values: `kubectl explain`
//! lists these. The rules themselves are in [`crate::validation`].

use std::collections::HashMap;
use std::sync::OnceLock;

const TABLE: &str = include_str!("../../data/enums.txt");

/// Fields of one definition, with their values.
pub(super) type Fields = HashMap<&'static str, Vec<&'static str>>;

/// The fields of a definition that take one of a few values.
pub(super) fn of(definition: &str) -> Option<&'static Fields> {
    static ALL: OnceLock<HashMap<&'static str, Fields>> = OnceLock::new();
    ALL.get_or_init(all).get(definition.strip_prefix("io.k8s.api.")?)
}

fn all() -> HashMap<&'static str, Fields> {
    let mut all: HashMap<&'static str, Fields> = HashMap::new();
    for line in TABLE.lines().filter(|line| !line.starts_with('#')) {
        let (values, fields) = line.split_once(": ").unwrap_or_default();
        let values: Vec<&'static str> = values.split('|').collect();
        for (definition, field) in fields.split(' ').filter_map(|path| path.rsplit_once('.')) {
            all.entry(definition).or_default().insert(field, values.clone());
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::{self, Type};

    /// A name with a typing error would go unnoticed otherwise.
    #[test]
    fn the_table_names_fields_of_text() {
        let all = all();
        assert!(all.len() > 50, "{}", all.len());
        for (definition, fields) in all {
            let def = schema::builtin().by_name(&format!("io.k8s.api.{definition}")).expect(definition);
            for (field, values) in fields {
                let ty = &def.field(field).unwrap_or_else(|| panic!("{definition}.{field}")).ty;
                let text = match ty {
                    Type::List { items: inner, .. } | Type::Map { values: inner, .. } => &**inner,
                    own => own,
                };
                assert!(matches!(text, Type::String), "{definition}.{field}");
                assert!(values.len() > 1 && values.is_sorted(), "{definition}.{field}: {values:?}");
            }
        }
    }
}
