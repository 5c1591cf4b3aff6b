//! Lets a burst of launches share one lookup of their user. A lookup asks every source of the name
//! service for the user's groups, and a source may be a remote server.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::{User, UserError};

/// Maximum time by which new tasks lag behind a change of their user or its groups.
const MAX_AGE: Duration = Duration::from_secs(1);

/// The latest user that was found, and the time of that lookup.
#[derive(Debug, Default)]
pub(crate) struct UserCache(Mutex<Option<(User, Instant)>>);

impl UserCache {
    /// Works like [`User::find`]. Failures are not cached, so a new user can run tasks at once.
    pub(super) fn find(&self, name: &str, now: Instant) -> Result<User, UserError> {
        if let Some((user, found_at)) = &*self.0.lock()
            && user.name == name
            && now < *found_at + MAX_AGE
        {
            return Ok(user.clone());
        }
        let user = User::find(name)?;
        *self.0.lock() = Some((user.clone(), now));
        Ok(user)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reuses_only_recent_lookup_of_same_user() {
        let now = Instant::now();
        let deleted = User { name: "deleted".to_owned(), ..User::find("nobody").unwrap() };
        let cache = UserCache(Mutex::new(Some((deleted.clone(), now))));
        assert_eq!(cache.find("deleted", now).unwrap(), deleted);
        assert!(cache.find("deleted", now + MAX_AGE).is_err());

        let root = cache.find("root", now).unwrap();
        assert_eq!(root.uid, 0);
        assert_eq!(*cache.0.lock(), Some((root, now)));
    }
}
