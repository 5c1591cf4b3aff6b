use mezzo_enrollment::NewCiLogin;

use super::*;

const TTL: Duration = Duration::from_hours(90 * 24);

pub(super) fn developer(roles: &[&str]) -> Grant {
    let roles = roles.iter().map(ToString::to_string).collect();
    Grant::new(PermissionSet::Developer, roles, Vec::new()).unwrap()
}

impl Cluster {
    /// Returns a cluster with the developer `ann`, who has the keys 1 and 2, and a CI login with
    /// this `secret`.
    pub(super) fn with_logins(secret: &Secret) -> Self {
        let mut cluster = Cluster::new();
        for number in [1, 2] {
            let token = cluster.add_user("ann").unwrap();
            cluster.log_in(&token, number).unwrap();
        }
        cluster.set_roles(&["shop", "blog"]);
        cluster.create(secret, "ann", developer(&["shop", "blog"])).unwrap();
        cluster
    }

    pub(super) fn logins(&self) -> Logins<'_> {
        Logins::new(&self.records, self.now)
    }

    pub(super) fn set_roles(&mut self, roles: &[&str]) {
        self.commit(|records, now| records.put_user(now, "ann".to_owned(), developer(roles)))
            .unwrap();
    }

    pub(super) fn create(&mut self, secret: &Secret, owner: &str, grant: Grant) -> Result<()> {
        let settings = NewCiLogin {
            name: "deploy".to_owned(),
            grant,
            ttl_secs: TTL.as_secs(),
            long_lived: false,
        };
        let login = CiLogin::new(self.now, secret, owner, evidence().source(), settings)?;
        self.commit(|records, now| Ok(Logins::new(records, now).add(login)?.1))
    }

    pub(super) fn revoke(&mut self, id: &str) {
        self.commit(|records, now| Ok(Logins::new(records, now).revoke(id, |_| true)?.1)).unwrap();
    }

    /// Returns the rights of a CI login, and checks that the roster agrees.
    pub(super) fn rights(&self, secret: &Secret) -> Result<Grant> {
        let login = self.logins().with_secret(secret)?;
        let rights = login.rights(self.now, &self.records);
        let roster = self.logins().roster();
        assert_eq!(roster.users.get(&login.principal()), rights.as_ref().ok());
        assert_eq!(roster.cutoffs.contains_key(&login.principal()), rights.is_err());
        rights
    }
}

#[test]
fn rejects_wider_login_and_login_of_a_login() {
    let secret = Secret::generate();
    let mut cluster = Cluster::with_logins(&secret);
    let principal = cluster.logins().with_secret(&secret).unwrap().principal();
    let mut create = |owner, grant| cluster.create(&Secret::generate(), owner, grant);

    assert!(matches!(create("ann", developer(&["shop", "bank"])), Err(LoginTooWide)));
    assert!(matches!(create("ann", Grant::admin()), Err(LoginTooWide)));
    for owner in [&principal, "marathon", "admin/unknown"] {
        assert!(matches!(create(owner, developer(&["shop"])), Err(Denied(_))), "{owner}");
    }
}

#[test]
fn ci_login_shrinks_with_its_owner_and_never_grows() {
    let secret = Secret::generate();
    let mut cluster = Cluster::with_logins(&secret);
    cluster.set_roles(&["bank"]);
    assert!(matches!(cluster.rights(&secret), Err(LoginSuspended(_))));
    cluster.set_roles(&["bank", "shop"]);
    assert_eq!(cluster.rights(&secret).unwrap(), developer(&["shop"]));
}

#[test]
fn ci_login_expires() {
    let secret = Secret::generate();
    let mut cluster = Cluster::with_logins(&secret);
    assert_eq!(cluster.logins().next_expiry(), Some(TTL));
    cluster.now += TTL;
    assert!(matches!(cluster.rights(&secret), Err(LoginExpired)));
}

#[test]
fn ci_login_of_removed_user_never_returns() {
    let secret = Secret::generate();
    let mut cluster = Cluster::with_logins(&secret);
    cluster.remove_user("ann");
    cluster.set_roles(&["shop"]);
    assert!(matches!(cluster.rights(&secret), Err(LoginRevoked)));

    cluster.now += 32 * DAY;
    cluster.commit(|records, now| Ok(records.prune(now))).unwrap();
    assert!(matches!(cluster.rights(&secret), Err(LoginUnknown)));
}

#[test]
fn revocation_outlasts_long_lived_certificate() {
    let mut cluster = Cluster::with_logins(&Secret::generate());
    let secret = Secret::generate();
    let settings = NewCiLogin {
        name: "prometheus".to_owned(),
        grant: developer(&["shop"]),
        ttl_secs: TTL.as_secs(),
        long_lived: true,
    };
    let login = CiLogin::new(cluster.now, &secret, "ann", evidence().source(), settings).unwrap();
    assert_eq!(login.certificate_lifetime(cluster.now, &cluster.records), TTL);
    cluster.commit(|records, now| Ok(Logins::new(records, now).add(login)?.1)).unwrap();

    cluster.revoke(&secret.id());
    cluster.now += TTL;
    cluster.commit(|records, now| Ok(records.prune(now))).unwrap();
    assert!(matches!(cluster.rights(&secret), Err(LoginRevoked)));
}

#[test]
fn ci_login_of_root_ends_with_its_machine() {
    let mut cluster = Cluster::new();
    let [first, second] = [(); 2].map(|()| cluster.token(Purpose::Master));
    cluster.join(&first, ["m"; 2], &[(Holder::Admin, 1)]).unwrap();

    let secret = Secret::generate();
    assert!(matches!(cluster.create(&secret, "agent/m", developer(&["shop"])), Err(Denied(_))));
    cluster.create(&secret, "admin/m", developer(&["shop"])).unwrap();

    cluster.remove_machine("m");
    cluster.join(&second, ["m"; 2], &[(Holder::Admin, 2)]).unwrap();
    assert!(matches!(cluster.rights(&secret), Err(LoginRevoked)));
}

#[test]
fn revoked_logins_count_towards_the_limit_until_they_are_obsolete() {
    let mut cluster = Cluster::with_logins(&Secret::generate());
    let cycle = |cluster: &mut Cluster| {
        let secret = Secret::generate();
        cluster.create(&secret, "ann", developer(&["shop"])).map(|()| cluster.revoke(&secret.id()))
    };

    assert!((0..100).any(|_| matches!(cycle(&mut cluster), Err(Limit { .. }))));
    cluster.now += 32 * DAY;
    cycle(&mut cluster).unwrap();
}

#[test]
fn change_of_an_owner_is_refused_until_its_present_harm_is_accepted() {
    let mut cluster = Cluster::with_logins(&Secret::generate());
    let harm = |cluster: &Cluster, grant: Option<&Grant>, accepted: Option<&str>| {
        let refusal = cluster.logins().check_new_grant("ann", grant, accepted).err();
        refusal.map(|refusal| refusal.to_string())
    };

    assert_eq!(harm(&cluster, Some(&developer(&["shop", "blog", "wiki"])), None), None);
    let lowering = harm(&cluster, Some(&developer(&["shop"])), None);
    assert_eq!(lowering.as_deref(), Some("the CI logins of ann lose rights too: deploy"));

    let removal = harm(&cluster, None, lowering.as_deref());
    assert_eq!(removal.as_deref(), Some("the CI logins of ann end: deploy"));
    assert_eq!(harm(&cluster, None, removal.as_deref()), None);

    cluster.create(&Secret::generate(), "ann", developer(&["shop"])).unwrap();
    assert!(harm(&cluster, None, removal.as_deref()).is_some());
}
