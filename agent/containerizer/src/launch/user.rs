//! Resolves user names, because the launcher accepts only numeric ids.
//!
//! The ACL `run_tasks` checks neither the Docker parameter `user` nor the image's `USER`, because
//! the users of an image have no rights on the machine. Mesos ignores `USER`. In an image, the
//! files of the machine's users appear to belong to `nobody`.

use std::ffi::CString;

use mezzo_agent_container::{ContainerSpec, HOST_ID_OF_ROOT, MAPPED_IDS, host_id};
use mezzo_agent_images::{self as images, Image, ImageUser};
use mezzo_types::{ContainerRequest, ROUTER_USER};
use nix::errno::Errno;
use nix::unistd::{Gid, Uid, getgrouplist};

/// The user that a task runs as. All ids are the ids that the host sees, even if an image defines
/// the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    pub name: String,
    pub uid: u32,
    pub gid: u32,
    /// All of the user's groups, `gid` among them.
    pub groups: Vec<u32>,
    /// Home directory, or "/" if unset.
    pub home: String,
}

#[derive(Debug, thiserror::Error)]
pub enum UserError {
    #[error("the task has no user; set user in its CommandInfo, or in the FrameworkInfo")]
    Empty,
    #[error(
        "user '{name}' does not exist on this agent; create it there, or set another user in \
         CommandInfo.user or FrameworkInfo.user"
    )]
    Unknown { name: String },
    #[error(
        "user '{name}' runs the master on this agent's machine, so no task may run as this user; \
         set another user in CommandInfo.user or FrameworkInfo.user"
    )]
    RunsMaster { name: String },
    #[error(
        "user '{ROUTER_USER}' runs the router, so no task may run as this user; set another user \
         in CommandInfo.user or FrameworkInfo.user"
    )]
    RunsRouter,
    #[error(
        "user '{name}' has the user id 0; to run a task as root, set the user to 'root' and \
         start the masters with --root-submissions"
    )]
    OtherRoot { name: String },
    #[error(
        "a nested container cannot run as '{name}', because its parent runs as another user; omit the user"
    )]
    NotOfParent { name: String },
    #[error("an agent without root cannot run a task as '{name}'; use the agent's own user")]
    NotOfAgent { name: String },
    #[error("user '{name}' could not be looked up")]
    Lookup {
        name: String,
        #[source]
        source: Errno,
    },
    #[error(transparent)]
    Image(#[from] images::UserError),
    #[error("the user or group id {0} is too large; ids in an image must be below {MAPPED_IDS}")]
    Unmapped(u32),
}

/// Returns the user that a task names, else the image's default user.
pub(super) fn name_in_image<'a>(
    request: &'a ContainerRequest,
    command_user: Option<&'a str>,
    image: &'a Image,
) -> Option<&'a str> {
    let image_user = Some(image.config().user.as_str()).filter(|user| !user.is_empty());
    request.overrides.user.as_deref().or(command_user).or(image_user)
}

impl User {
    /// Resolves the user of a container with an image, using the image's `/etc/passwd` and
    /// `/etc/group`. The user is the one that the task names, else the image's default user, else
    /// the framework's user.
    pub(super) fn in_image(
        spec: &ContainerSpec,
        request: &ContainerRequest,
        image: &Image,
    ) -> Result<Self, UserError> {
        let command_user = spec.command().and_then(|command| command.user.as_deref());
        let user = match name_in_image(request, command_user, image) {
            Some(name) => User::from(image.resolve_user(name)?),
            None => match image.resolve_user(&spec.user) {
                // The framework's user is an account on the agent's host, so most images do not
                // know it. In that case, look up its uid and gids on the host.
                Err(images::UserError::Unknown { .. }) => {
                    User { home: "/".to_owned(), ..User::find(&spec.user)? }
                }
                result => User::from(result?),
            },
        };
        user.in_container(request, image)
    }

    /// Adds the container's further groups, and translates all ids for the host.
    pub(super) fn in_container(
        mut self,
        request: &ContainerRequest,
        image: &Image,
    ) -> Result<Self, UserError> {
        self.groups.extend(image.resolve_groups(&request.overrides.groups)?);

        if request.has_user_namespace() {
            for id in [&mut self.uid, &mut self.gid].into_iter().chain(&mut self.groups) {
                *id = host_id(*id).ok_or(UserError::Unmapped(*id))?;
            }
        }
        Ok(self)
    }

    /// Returns the owner of a pod's files: root of the containers, which has no privileges on the
    /// host. The master authorizes only the users of the pod's tasks.
    pub(super) fn of_pod() -> Self {
        let id = HOST_ID_OF_ROOT;
        User { name: "root".to_owned(), uid: id, gid: id, groups: vec![id], home: "/".to_owned() }
    }

    /// Returns whether this is root of the host or root of a user namespace.
    pub(super) fn is_root(&self) -> bool {
        matches!(self.uid, 0 | HOST_ID_OF_ROOT)
    }

    /// Checks that a task may run as this user. Rejects the non-root user that runs the master on
    /// this machine (`master_user`), because a task of that user could take over the master, and
    /// through the master the agent.
    pub(super) fn for_task(self, master_user: Option<u32>) -> Result<Self, UserError> {
        let user = self;
        if mezzo_agent_sys::is_rootless() {
            if user.uid != Uid::effective().as_raw() {
                return Err(UserError::NotOfAgent { name: user.name });
            }
            // The process may have another group than the user database says, and cannot change it.
            return Ok(User { gid: Gid::effective().as_raw(), ..user });
        }

        // Masters check only the user name when they decide whether a task may run as root, so
        // reject other names for uid 0.
        if user.uid == 0 && user.name != "root" {
            return Err(UserError::OtherRoot { name: user.name });
        }
        // Refuse to run a task as the user that runs the master. Root is exempt, because the
        // master's `--root-submissions` flag decides whether tasks may run as root.
        if user.uid != 0 && Some(user.uid) == master_user {
            return Err(UserError::RunsMaster { name: user.name });
        }
        if user.name == ROUTER_USER {
            return Err(UserError::RunsRouter);
        }
        Ok(user)
    }

    /// Looks up a user in the host's name service (NSS). May block.
    pub fn find(name: &str) -> Result<Self, UserError> {
        if name.is_empty() {
            return Err(UserError::Empty);
        }

        let unknown_error = || UserError::Unknown { name: name.to_owned() };
        let lookup_error = |source| UserError::Lookup { name: name.to_owned(), source };
        let c_name = CString::new(name).map_err(|_| unknown_error())?;
        let passwd_entry =
            nix::unistd::User::from_name(name).map_err(lookup_error)?.ok_or_else(unknown_error)?;
        let groups = getgrouplist(&c_name, passwd_entry.gid).map_err(lookup_error)?;
        let home = passwd_entry.dir.to_str().filter(|home| !home.is_empty()).unwrap_or("/");

        Ok(User {
            name: name.to_owned(),
            uid: Uid::as_raw(passwd_entry.uid),
            gid: Gid::as_raw(passwd_entry.gid),
            groups: groups.into_iter().map(Gid::as_raw).collect(),
            home: home.to_owned(),
        })
    }
}

impl From<ImageUser> for User {
    fn from(ImageUser { name, uid, gid, groups, home }: ImageUser) -> Self {
        User { name: name.unwrap_or_else(|| uid.to_string()), uid, gid, groups, home }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_the_user_of_the_router() {
        let user = User { name: ROUTER_USER.to_owned(), ..User::find("nobody").unwrap() };
        assert!(user.for_task(None).is_err());
    }

    #[test]
    fn refuses_the_user_of_the_master() {
        let nobody = User::find("nobody").expect("user 'nobody' should exist");
        assert!(nobody.clone().for_task(Some(0)).is_ok());
        let error = nobody
            .clone()
            .for_task(Some(nobody.uid))
            .expect_err("the master's user should be refused");
        assert!(error.to_string().contains("'nobody' runs the master"), "{error}");
        assert!(User::find("root").unwrap().for_task(Some(0)).is_ok());
    }

    /// The agent must refuse an alias of root, such as `toor`. The master does not know the users
    /// of the agent's machine, so it can refuse only the names `root` and `0`.
    #[test]
    fn refuses_other_names_of_root() {
        let toor = User { name: "toor".to_owned(), ..User::find("root").expect("exists") };
        let error = toor.for_task(None).expect_err("an alias of root should be refused");
        assert!(error.to_string().contains("set the user to 'root'"), "{error}");
    }

    #[test]
    fn users_are_found_with_their_groups() {
        let root = User::find("root").expect("root exists");
        assert_eq!((root.uid, root.gid), (0, 0));
        assert!(root.groups.contains(&0));
        let nobody = User::find("nobody").expect("user 'nobody' should exist");
        assert!(nobody.uid > 0 && nobody.groups.contains(&nobody.gid));
        let unknown = User::find("no-such-user-here").expect_err("unknown").to_string();
        assert!(unknown.starts_with("user 'no-such-user-here' does not exist on this agent"));
        assert!(matches!(User::find(""), Err(UserError::Empty)));
        assert!(matches!(User::find("a\0b"), Err(UserError::Unknown { .. })));
    }
}
