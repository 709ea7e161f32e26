//! The file of static bearer tokens: `token,user,uid,"group1,group2"`.

use std::collections::HashMap;
use std::sync::Arc;

use sha2::{Digest, Sha256};

use super::{AUTHENTICATED, User};

/// Why a token file cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenFileError {
    /// A line does not have the fields.
    #[error("token file, line {line}: {problem}")]
    Line {
        /// Counted from 1.
        line: usize,
        /// What is wrong with it.
        problem: &'static str,
    },
}

/// The tokens of one file. Tokens are kept as digests, so that looking one up
/// takes the same time whatever it shares with a valid one.
#[derive(Default)]
pub struct TokenFile {
    users: HashMap<[u8; 32], Arc<User>>,
    warnings: Vec<TokenFileError>,
}

impl TokenFile {
    /// Parses the file's text. Empty lines and lines that begin with `#` are
    /// skipped.
    ///
    /// # Errors
    /// When a line has fewer than three fields, an empty token or user, or a
    /// token occurs twice.
    pub fn parse(text: &str) -> Result<Self, TokenFileError> {
        let (mut users, mut warnings) = (HashMap::new(), Vec::new());
        for (index, line) in text.lines().enumerate() {
            let line_number = index + 1;
            let wrong = |problem| TokenFileError::Line { line: line_number, problem };
            if line.trim().is_empty() || line.trim_start().starts_with('#') {
                continue;
            }
            let fields = split(line).ok_or_else(|| wrong("a quotation mark is not closed"))?;
            if fields.iter().all(String::is_empty) {
                continue;
            }
            let [token, name, uid, rest @ ..] = fields.as_slice() else {
                return Err(wrong("expected at least token,user,uid, separated by commas"));
            };
            if token.is_empty() {
                return Err(wrong("the token is empty"));
            }
            if name.is_empty() {
                return Err(wrong("the user is empty"));
            }
            if is_header(token, name, uid) {
                warnings.push(wrong("skipped a header, which would make \"token\" a valid token; begin it with #"));
                continue;
            }
            warnings.extend(suspicious(&fields).map(wrong));
            let mut groups: Vec<String> = rest
                .first()
                .map(|list| list.split(',').map(str::trim).filter(|g| !g.is_empty()).map(ToOwned::to_owned).collect())
                .unwrap_or_default();
            groups.push(AUTHENTICATED.to_owned());
            let user = User { name: name.clone(), uid: uid.clone(), groups, ..User::default() };
            if users.insert(digest(token), Arc::new(user)).is_some() {
                return Err(wrong("the token occurs twice"));
            }
        }
        Ok(Self { users, warnings })
    }

    /// Lines that probably do not say what their author meant.
    #[must_use]
    pub fn warnings(&self) -> &[TokenFileError] {
        &self.warnings
    }

    /// The user of a token.
    #[must_use]
    pub fn user(&self, token: &str) -> Option<Arc<User>> {
        self.users.get(&digest(token)).cloned()
    }

    /// Whether a token has this SHA-256, in hex.
    pub(super) fn has_digest(&self, digest: &str) -> bool {
        self.users.keys().any(|known| barque_api::hex::encode(known) == digest)
    }

    /// Number of tokens.
    #[must_use]
    pub fn len(&self) -> usize {
        self.users.len()
    }

    /// Whether there are no tokens.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.users.is_empty()
    }
}

fn is_header(token: &str, name: &str, uid: &str) -> bool {
    let is = |field: &str, titles: &[&str]| titles.contains(&field.to_lowercase().replace([' ', '_'], "").as_str());
    is(token, &["token"]) && is(name, &["user", "username", "name"]) && is(uid, &["uid", "id", "userid", "useruid"])
}

/// Why a line may be misread. It is not reinterpreted, since that could grant rights.
fn suspicious(fields: &[String]) -> Option<&'static str> {
    let token = fields.first()?;
    let groups = fields.get(3).map_or("", String::as_str);
    if token.matches([';', '\t', '|']).count() > 1 {
        Some("the token seems to hold several columns; separate them by commas")
    } else if !token.chars().all(|c| c.is_ascii_graphic()) {
        Some("the token contains a space or a character outside ASCII")
    } else if fields.iter().any(|field| field.starts_with(['\'', '“', '„', '‘'])) {
        Some("only straight double quotes (\") enclose a column; others become part of it")
    } else if fields.iter().skip(4).any(|field| !field.is_empty()) {
        Some("columns after the fourth are ignored; quote several groups, as in \"dev,ops\"")
    } else if fields.iter().any(|field| field.contains(" #")) {
        Some("a comment must be on a line of its own; here it becomes part of a column")
    } else if groups.contains(';') {
        Some("a group's name contains a semicolon; write several groups as \"dev,ops\"")
    } else {
        None
    }
}

fn digest(token: &str) -> [u8; 32] {
    Sha256::digest(token.as_bytes()).into()
}

/// Splits one CSV line; `None` when a quotation mark is not closed.
fn split(line: &str) -> Option<Vec<String>> {
    let mut fields = vec![String::new()];
    let mut quoted = false;
    let mut chars = line.trim_end_matches('\r').chars().peekable();
    while let Some(c) = chars.next() {
        let field = fields.last_mut().expect("it starts with one field");
        match c {
            '"' if quoted && chars.peek() == Some(&'"') => {
                chars.next();
                field.push('"');
            }
            '"' => quoted = !quoted,
            ',' if !quoted => fields.push(String::new()),
            other => field.push(other),
        }
    }
    (!quoted).then(|| fields.iter().map(|f| f.trim().to_owned()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_gives_users_with_their_groups() {
        let file = TokenFile::parse("# comment\n\nabc,alice,1,\"dev,system:masters\"\r\nxyz, bob ,2\n").expect("valid");
        assert_eq!(file.len(), 2);
        let alice = file.user("abc").expect("known");
        assert_eq!((alice.name.as_str(), alice.uid.as_str()), ("alice", "1"));
        assert_eq!(alice.groups, ["dev", "system:masters", "system:authenticated"]);
        assert_eq!(file.user("xyz").expect("known").groups, ["system:authenticated"]);
        assert!(file.user("ab").is_none());
    }

    #[test]
    fn broken_lines_are_named() {
        for (text, line) in [("a,b", 1), ("a,b,c\n,u,1", 2), ("a,b,c\na,d,e", 2), ("a,\"b,c", 1), ("a,,1", 1)] {
            let Err(TokenFileError::Line { line: found, .. }) = TokenFile::parse(text) else { panic!("{text}") };
            assert_eq!(found, line, "{text}");
        }
    }
}
