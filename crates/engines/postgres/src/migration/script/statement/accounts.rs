//! Parses the statements of a dump that are about roles, owners and privileges.

use super::Statement;
use crate::{
    connect::ident,
    migration::{locale::Locale, rights::snapshot::Membership},
};

/// What a statement does with roles.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum AccountAction {
    /// `CREATE ROLE` or `ALTER ROLE`, with the words that follow the name, in capitals.
    Define { role: String, words: Vec<String> },
    /// `ALTER ROLE … SET`.
    Set { role: String, in_database: bool, name: String, value: String },
    /// `GRANT` (true) or `REVOKE` (false) of roles.
    Members(bool, Vec<Membership>),
    /// `SET ROLE` and its like. `None` returns to the session's own.
    Become(Option<String>),
    /// `ALTER DATABASE … OWNER TO`.
    OwnDatabase(String),
    /// `GRANT`, `REVOKE`, `ALTER DEFAULT PRIVILEGES`, or a change of the owner and nothing else.
    Privileges,
}

/// A token that names a role.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RoleToken {
    pub index: usize,
    /// `None` for `CURRENT_USER` and its like.
    pub name: Option<String>,
    /// Whether the statement needs the rights of this role.
    pub is_owner: bool,
}

impl Statement {
    /// Returns the indexes of the names in the list that begins at `index`.
    fn list_at(&self, index: usize) -> Vec<usize> {
        let mut indexes = vec![];
        let mut index = self.skip_optional(index, "GROUP");
        while index < self.tokens.len() {
            indexes.push(index);
            if self.token(index + 1) != "," {
                break;
            }
            index = self.skip_optional(index + 2, "GROUP");
        }
        indexes
    }

    /// Returns the indexes of the names in the list that follows the last occurrence of `words`.
    fn list_after(&self, words: &'static str) -> Vec<usize> {
        let start = self.indexes_of(words).last().and_then(|index| self.index_after(index, words));
        start.map(|index| self.list_at(index)).unwrap_or_default()
    }

    fn values(&self, indexes: Vec<usize>) -> Vec<String> {
        indexes.into_iter().map(|index| self.value(index)).collect()
    }

    pub fn is_grant_or_revoke(&self) -> bool {
        self.starts_any(&["GRANT", "REVOKE"])
    }

    pub fn is_policy(&self) -> bool {
        self.starts_any(&["CREATE POLICY", "ALTER POLICY"]) && !self.has_words("RENAME")
    }

    pub fn is_user_mapping(&self) -> bool {
        self.name_index("USER MAPPING").is_some()
    }

    /// Whether the statement is a block of code that seems to create a role.
    pub fn may_create_role(&self) -> bool {
        let has = |words: &&str| self.text.to_ascii_uppercase().contains(*words);
        self.starts_with_words("DO") && ["CREATE ROLE", "CREATE USER"].iter().any(has)
    }

    pub fn changes_privileges(&self) -> bool {
        self.account_action() == Some(AccountAction::Privileges)
    }

    pub fn account_action(&self) -> Option<AccountAction> {
        let session = [
            "SET ROLE",
            "SET LOCAL ROLE",
            "SET SESSION ROLE",
            "SET SESSION AUTHORIZATION",
            "SET LOCAL SESSION AUTHORIZATION",
        ];
        if let Some(index) = session.iter().find_map(|words| self.index_after(0, words)) {
            let role = self.value(self.skip_optional(self.skip_optional(index, "TO"), "="));
            return Some(AccountAction::Become(
                Some(role).filter(|r| r != "none" && r != "default"),
            ));
        }
        if self.starts_any(&["RESET ROLE", "RESET SESSION AUTHORIZATION"]) {
            return Some(AccountAction::Become(None));
        }
        if self.is_grant_or_revoke() && !self.has_words("ON") {
            return self.memberships();
        }
        if self.only_changes_owner() && self.starts_with_words("ALTER DATABASE") {
            return self.values(self.list_after("OWNER TO")).pop().map(AccountAction::OwnDatabase);
        }
        // A new owner of one of these objects is no change of privileges: `Statement::action` has
        // its own rules for all statements about them.
        let is_skipped = ["PUBLICATION", "SUBSCRIPTION", "TABLESPACE", "EVENT TRIGGER"]
            .iter()
            .any(|kind| self.name_index(kind).is_some());
        if self.is_grant_or_revoke()
            || self.starts_with_words("ALTER DEFAULT PRIVILEGES")
            || self.only_changes_owner() && !is_skipped
        {
            return Some(AccountAction::Privileges);
        }
        let defines = ["CREATE ROLE", "CREATE USER", "CREATE GROUP", "ALTER ROLE", "ALTER USER"];
        (self.starts_any(&defines) && !self.is_user_mapping()).then(|| self.definition()).flatten()
    }

    fn memberships(&self) -> Option<AccountAction> {
        let is_granted = self.starts_with_words("GRANT");
        // `REVOKE … OPTION FOR` leaves the membership.
        if self.has_words("OPTION FOR") {
            return None;
        }
        let members = self.values(self.list_after(if is_granted { "TO" } else { "FROM" }));
        let mut all = vec![];
        for role in self.values(self.list_at(1)) {
            all.extend(members.iter().map(|member| Membership {
                role: role.clone(),
                member: member.clone(),
                is_admin: self.has_words("ADMIN OPTION") || self.has_words("ADMIN TRUE"),
                inherits: !self.has_words("INHERIT FALSE"),
                may_set: !self.has_words("SET FALSE"),
            }));
        }
        Some(AccountAction::Members(is_granted, all))
    }

    /// Parses a `CREATE ROLE` or `ALTER ROLE`. `None` if it renames, resets, or is for all roles.
    fn definition(&self) -> Option<AccountAction> {
        let role = self.value(2);
        if self.has_words("RENAME")
            || self.has_words("RESET")
            || self.index_after(2, "ALL").is_some()
        {
            return None;
        }
        let Some(set) = self.indexes_of("SET").next() else {
            let is_user = self.starts_with_words("CREATE USER");
            let words = (3..self.tokens.len()).map(|index| self.token(index));
            // Strings, such as a password, are left out.
            let words = words.filter(|word| !word.contains(['\'', '$'])).map(str::to_uppercase);
            // `CREATE USER` implies `LOGIN`.
            let words = is_user.then(|| "LOGIN".to_string()).into_iter().chain(words).collect();
            return Some(AccountAction::Define { role, words });
        };
        let (name, first) = self.setting_at(set + 1)?;
        let is_plain =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
        let quote = |index: usize| match name.as_str() {
            _ if self.token(index) == "," => ", ".to_string(),
            "search_path" if !self.value(index).bytes().all(is_plain) => ident(&self.value(index)),
            _ => self.value(index),
        };
        let value = (first..self.tokens.len()).map(quote).collect();
        Some(AccountAction::Set { role, in_database: self.has_words("IN DATABASE"), name, value })
    }

    /// Returns the memberships that the clauses of a `CREATE ROLE` give.
    pub fn memberships_of_definition(&self) -> Vec<Membership> {
        let defined = self.value(2);
        let membership = |role: &str, member: &str, is_admin| Membership {
            role: role.into(),
            member: member.into(),
            is_admin,
            inherits: true,
            may_set: true,
        };
        let mut all = vec![];
        for index in (3..self.tokens.len()).filter(|_| self.starts_with_words("CREATE")) {
            let word = self.token(index).to_ascii_uppercase();
            let is_in = self.index_after(index - 1, "IN").is_some();
            for name in self.values(self.list_at(index + 1)) {
                match (word.as_str(), is_in) {
                    ("ROLE" | "GROUP", true) => all.push(membership(&name, &defined, false)),
                    ("ROLE" | "USER" | "ADMIN", false) => {
                        all.push(membership(&defined, &name, word == "ADMIN"));
                    }
                    _ => {}
                }
            }
        }
        all
    }

    /// Returns the roles that the statement names as owners or grantees, or in a policy or a user
    /// mapping. `PUBLIC` is not among them.
    pub fn role_tokens(&self) -> Vec<RoleToken> {
        let has_defaults = self.starts_with_words("ALTER DEFAULT PRIVILEGES");
        let (owners, others) = if self.is_grant_or_revoke() || has_defaults {
            let owners = [self.list_after("FOR ROLE"), self.list_after("FOR USER")].concat();
            (owners, self.list_after(if self.has_words("REVOKE") { "FROM" } else { "TO" }))
        } else if self.is_policy() {
            (vec![], self.list_after("TO"))
        } else if self.is_user_mapping() {
            (vec![], self.list_after("FOR"))
        } else if self.starts_with_words("CREATE SCHEMA") {
            (self.list_after("AUTHORIZATION"), vec![])
        } else if self.starts_with_words("ALTER") && !self.has_words("RENAME") {
            (self.list_after("OWNER TO").into_iter().take(1).collect(), vec![])
        } else {
            return vec![];
        };
        let keywords = ["CURRENT_USER", "SESSION_USER", "CURRENT_ROLE", "USER"];
        let token = |index: usize, is_owner: bool| {
            let is_keyword = keywords.iter().any(|word| self.index_after(index, word).is_some());
            RoleToken { index, name: (!is_keyword).then(|| self.value(index)), is_owner }
        };
        let owners = owners.into_iter().map(|index| token(index, true));
        let all = owners.chain(others.into_iter().map(|index| token(index, false)));
        all.filter(|token| token.name.as_deref() != Some("public")).collect()
    }

    /// Returns the text with these names in place of the roles' tokens, the cluster's database in
    /// place of the old one, and without a `GRANTED BY`.
    pub fn with_roles(&self, roles: &[(usize, String)], database: &str) -> String {
        // Each part has the indexes of its first and last token, and the text that replaces them.
        let mut parts: Vec<(usize, usize, String)> = vec![];
        for (index, name) in roles {
            // In `CREATE SCHEMA AUTHORIZATION role`, the role also names the schema.
            let names_schema = self.starts_with_words("CREATE SCHEMA")
                && (self.skip_optional(2, "IF NOT EXISTS") + 1 == *index);
            parts.push(match names_schema {
                true => (
                    index - 1,
                    *index,
                    format!("{} AUTHORIZATION {}", self.token(*index), ident(name)),
                ),
                false => (*index, *index, ident(name)),
            });
        }
        let last = self.tokens.len().saturating_sub(1);
        if self.is_grant_or_revoke() {
            let grantors = self.indexes_of("GRANTED BY");
            parts.extend(grantors.map(|index| (index, last.min(index + 2), String::new())));
            let names =
                self.list_after("ON DATABASE").into_iter().filter(|_| self.is_on("DATABASE"));
            parts.extend(names.map(|index| (index, index, ident(database))));
        }
        parts.sort();
        let mut text = String::new();
        let mut end = 0;
        for (first, last, replacement) in parts {
            if let Some(unchanged) = self.text.get(end..self.tokens[first].start) {
                text.extend([unchanged, replacement.as_str()]);
                end = self.tokens[last].end;
            }
        }
        text + &self.text[end..]
    }

    /// Whether a `GRANT` or `REVOKE` is on an object of this kind, such as `DATABASE`.
    pub fn is_on(&self, kind: &str) -> bool {
        // A table may have the name of a kind.
        let has_name =
            |index: usize| !["to", "from", ",", "."].contains(&self.value(index).as_str());
        self.is_grant_or_revoke()
            && self
                .indexes_of("ON")
                .any(|index| self.index_after(index + 1, kind).is_some_and(has_name))
    }

    /// Returns the statement without comments, if it has only words, quoted names and the
    /// punctuation of lists. The server then cannot read it as anything else.
    pub fn plain_text(&self) -> Option<String> {
        let is_plain = |token: &&str| {
            let is_word = token.chars().all(|c| c.is_alphanumeric() || c == '_');
            let is_name = token.starts_with('"') && token.ends_with('"');
            is_word || is_name || [",", ".", "(", ")", "[", "]"].contains(token)
        };
        let tokens: Vec<&str> = (0..self.tokens.len()).map(|index| self.token(index)).collect();
        tokens.iter().all(is_plain).then(|| tokens.join(" "))
    }

    /// Whether the statement creates something that belongs to the role which runs it.
    pub fn creates_owned_object(&self) -> bool {
        let unowned = [
            "INDEX",
            "UNIQUE INDEX",
            "TRIGGER",
            "CONSTRAINT TRIGGER",
            "POLICY",
            "RULE",
            "EXTENSION",
            "USER MAPPING",
        ];
        let kind = self.skip_optional(1, "OR REPLACE");
        self.starts_any(&["ALTER DEFAULT PRIVILEGES", "DO"])
            || self.starts_with_words("CREATE")
                && unowned.iter().all(|words| self.index_after(kind, words).is_none())
    }

    /// Returns the name and the locale of the database that the statement creates.
    pub fn created_database(&self) -> Option<(String, Option<Locale>)> {
        let name = self.index_after(0, "CREATE DATABASE")?;
        let option = |option: &str| {
            let value =
                (name + 1..self.tokens.len()).find_map(|index| self.index_after(index, option))?;
            Some(self.value(self.skip_optional(value, "=")))
        };
        Some((self.value(name), Locale::from_options(option)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console::Splitter;

    fn read(text: &str) -> Statement {
        Statement::new(text.into(), &Splitter::default())
    }

    #[test]
    fn roles_are_found_wherever_a_dump_names_them() {
        for (text, expected) in [
            ("ALTER TABLE public.rename OWNER TO app;", "app!"),
            ("alter function public.f(integer, text)\r\n owner to \"my app\";", "my app!"),
            ("ALTER TABLE a RENAME COLUMN OWNER TO keeper;", ""),
            (
                "/* x */ GRANT SELECT (\"to\") ON a TO Web, GROUP b, PUBLIC WITH GRANT OPTION;",
                "web b",
            ),
            ("REVOKE GRANT OPTION FOR ALL ON a FROM web CASCADE;", "web"),
            ("ALTER DEFAULT PRIVILEGES FOR ROLE app GRANT SELECT ON TABLES TO web;", "app! web"),
            ("CREATE POLICY \"a TO b\" ON t TO \"W \"\"e\"\"\" USING (x SIMILAR TO y);", "W \"e\""),
            ("CREATE POLICY p ON t USING (x SIMILAR TO y);", ""),
            ("CREATE SCHEMA AUTHORIZATION app;", "app!"),
        ] {
            let names = read(text)
                .role_tokens()
                .into_iter()
                .map(|token| token.name.unwrap() + if token.is_owner { "!" } else { "" });
            assert_eq!(names.collect::<Vec<_>>().join(" "), expected, "{text}");
        }
        assert_eq!(
            read("GRANT ALL ON DATABASE old TO postgres GRANTED BY x;")
                .with_roles(&[(6, "shop".into())], "new"),
            "GRANT ALL ON DATABASE \"new\" TO \"shop\" ;"
        );
    }

    #[test]
    fn only_names_and_lists_are_plain() {
        assert_eq!(
            read("GRANT ALL /* a */ ON s.f(int[]) TO b;").plain_text().unwrap(),
            "GRANT ALL ON s . f ( int [ ] ) TO b"
        );
        assert_eq!(read("GRANT ALL ON f(t('x')) TO b;").plain_text(), None);
    }
}
