//! The user of a command in a container: `USER` or `USER:GROUP`, by name or id. Kubernetes' `exec` has none.

/// The parameter of `exec` that names it, and its field in the options that admission sees.
pub const USER: &str = "user";
/// Replaces the parameter `command` then. A server that knows no users finds no command, and so runs none as the wrong one.
pub const COMMAND: &str = "userCommand";
const MAX_LENGTH: usize = 256;

/// Whether the text has the form of a user.
#[must_use]
pub fn is_valid(user: &str) -> bool {
    let is_name = |name: &str| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c));
    user.len() <= MAX_LENGTH && user.splitn(2, ':').all(is_name)
}

/// Whether it cannot be root. The container decides what a name stands for, and runtimes have wrapped large ids to 0.
#[must_use]
pub fn is_non_root(user: &str) -> bool {
    matches!(user.split_once(':').map_or(user, |(id, _)| id).parse::<i32>(), Ok(1..))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_positive_id_is_known_not_to_be_root() {
        for user in ["root", "www-data", "0", "00", "0:1000", "-1", "4294967296"] {
            assert!(is_valid(user) && !is_non_root(user), "{user}");
        }
        assert!(["1000", "1000:staff"].into_iter().all(|user| is_valid(user) && is_non_root(user)));
        assert!(!["", ":1", "1:", "1:2:3", "a b"].into_iter().any(is_valid));
    }
}
