//! The user of a `RUN`, by the rules of container runtimes.

use std::io;

use super::Root;

pub const USERS: &str = "/etc/passwd";
pub const GROUPS: &str = "/etc/group";

#[derive(Debug, PartialEq, Eq)]
pub struct Account {
    pub uid: u32,
    pub gid: u32,
    /// All groups, including `gid`.
    pub groups: Vec<u32>,
    pub home: String,
}

impl Account {
    /// Looks up `USER[:GROUP]`. Only a number may be missing from the files of `root`.
    pub fn find(root: &Root, text: &str) -> io::Result<Account> {
        let (user, group) = text.split_once(':').unwrap_or((text, ""));
        let users = root.table(USERS);
        let groups = root.table(GROUPS);

        let (uid, own_line) = look_up(&users, if user.is_empty() { "0" } else { user }, USERS)?;
        let gid = match group {
            "" => own_line.and_then(|line| number(line, 3)).unwrap_or(0),
            _ => look_up(&groups, group, GROUPS)?.0,
        };

        let mut all = vec![gid];
        if let (Some(own_line), "") = (own_line, group) {
            let is_member = |members: &String| members.split(',').any(|name| name == own_line[0]);
            let joined = groups.iter().filter(|line| line.get(3).is_some_and(is_member));
            all.extend(joined.filter_map(|line| number(line, 2)).filter(|other| *other != gid));
        }

        let home = users.iter().find(|line| number(line, 2) == Some(uid));
        let home = home.and_then(|line| line.get(5)).map_or("/", String::as_str).to_owned();
        Ok(Account { uid, gid, groups: all, home })
    }
}

/// Returns the id for a name or a number, and its line.
fn look_up<'a>(
    table: &'a [Vec<String>],
    name: &str,
    path: &str,
) -> io::Result<(u32, Option<&'a [String]>)> {
    let given = name.parse().ok();
    let line = table.iter().map(Vec::as_slice).find(|line| match given {
        Some(id) => number(line, 2) == Some(id),
        None => line[0] == name,
    });

    let id = given.or_else(|| number(line?, 2)).or((name == "root").then_some(0));
    let missing = || io::Error::other(format!("{path} has no {name}; add it before the USER"));
    Ok((id.ok_or_else(missing)?, line))
}

pub fn number(line: &[String], column: usize) -> Option<u32> {
    line.get(column)?.parse().ok()
}
