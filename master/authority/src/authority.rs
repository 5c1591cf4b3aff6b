//! The API that [`mezzo_enrollment::api`] describes.

mod departures;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::{StreamExt, stream};
use http::header::CONTENT_TYPE;
use ipnet::IpNet;
use mezzo_access::{AuditGuard, Caller, CurrentRoster, Roster};
use mezzo_authorization::Grant;
use mezzo_enrollment::api::{
    ADMIN_PATH, CI_PATH, Call, CiRequest, CiResponse, HEARTBEAT, JOIN_PATH, JoinRequest,
    JoinResponse, LEAVE_PATH, LOGINS_PATH, LoginCall, MOVE_PATH, MoveRequest, RENEW_PATH,
    REPORT_PATH, ROSTER_PATH, Renewal, SigningRequest,
};
use mezzo_enrollment::{
    Account, Ca, Enrollment, EnrollmentError, Holder, Intent, Login, ProvenKey, Purpose, Secret,
    Subject, Token, TokenKind, Upkeep,
};
use mezzo_telemetry::chain;
use serde::Serialize;
use serde_json::from_slice;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use crate::error::{AuthorityError, Result};
use crate::moves::{Move, WaitingMoves};
use crate::records::{Change, CiLogin, Logins, Records, Restore};
use crate::resolver::Resolver;
use crate::seal::SealKey;
use crate::store::{Locked, Store, now};
use crate::survivors::Survivors;
use crate::{AgentClaim, Evidence, Leader, reachability};

/// Maximum size of a request: a join with all signing requests and the longest host names.
const REQUEST_BYTES_MAX: usize = 16 << 10;
/// Maximum size of a reported roster: twice the size with the most users and revocations.
const REPORT_BYTES_MAX: usize = 16 << 20;
/// Pause after the records could not be loaded.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Issues certificates, and manages tokens, machines and users during one term of the leader.
#[derive(Debug)]
pub struct Authority {
    leader: Arc<dyn Leader>,
    ca: Arc<Ca>,
    own: Enrollment,
    store: Arc<Store>,
    survivors: Survivors,
    resolver: Resolver,
    /// Held while a master leaves, so that two leaving masters do not count each other towards the
    /// quorum.
    leaving_master: Mutex<()>,
    waiting_moves: Mutex<WaitingMoves>,
}

impl Authority {
    /// Creates the authority, which keeps `roster` current. Returns `None` if the daemon does not
    /// have the CA's key.
    pub fn new(
        leader: Arc<dyn Leader>,
        upkeep: &Upkeep,
        roster: CurrentRoster,
    ) -> Option<Arc<Self>> {
        let ca = Arc::clone(upkeep.ca()?);
        let own = upkeep.enrollment().clone();
        let store =
            Arc::new(Store::new(Arc::clone(&leader), own.clone(), SealKey::of(&ca), roster));
        let survivors = Survivors::new(Arc::clone(&store), own.subject.name.clone());
        let resolver = Resolver::new();
        Some(Arc::new(Self {
            leader,
            ca,
            own,
            survivors,
            store,
            resolver,
            leaving_master: Mutex::default(),
            waiting_moves: Mutex::default(),
        }))
    }

    /// Does the background work. Abort this future when the term ends.
    pub async fn run(self: Arc<Self>) {
        tokio::select! {
            () = self.keep_published() => {}
            never = self.keep_noting_gone() => match never {},
            never = self.release_users() => match never {},
        }
    }

    async fn release_users(&self) -> Infallible {
        while let Err(error) = self.survivors.release_after_reports().await {
            tracing::warn!(error = %chain(&error), "could not check for a restore; retrying");
            sleep(RETRY_INTERVAL).await;
        }
        std::future::pending().await
    }

    /// Publishes the roster now, and whenever the masters change or a CI login expires.
    async fn keep_published(&self) {
        let mut masters = self.leader.masters();
        let mut rosters = self.store.lines();
        loop {
            let pause = self.publish().await.unwrap_or_else(|error| {
                tracing::warn!(error = %chain(&error), "could not load the machines and users; retrying");
                RETRY_INTERVAL
            });

            tokio::select! {
                changed = masters.changed() => if changed.is_err() {
                    return;
                },
                // A new login may expire sooner.
                Ok(()) = rosters.changed() => {}
                () = sleep(pause) => {}
            }
        }
    }

    /// Publishes the roster, and returns the time for which it stays correct.
    async fn publish(&self) -> Result<Duration> {
        let mut records = self.store.lock().await?;
        let next_expiry = Logins::new(&records, now()).next_expiry();
        self.store.publish(&mut records)?;
        Ok(next_expiry.unwrap_or(Duration::MAX))
    }

    /// Checks that an agent's host name and address belong to its machine, because routers and
    /// other agents connect to them. Records that the machine is not gone. Returns the address that
    /// must replace the claimed address, if any.
    ///
    /// # Errors
    /// A claim is false, or the records are unavailable.
    pub async fn admit_agent(
        &self,
        principal: Option<&str>,
        claim: AgentClaim<'_>,
        evidence: &Evidence,
    ) -> Result<Option<IpAddr>> {
        let records = self.store.lock().await?;
        let replacement = records.check_agent(principal, claim, evidence)?;
        if let Some(change) = records.note_registration(claim.hostname) {
            self.store.commit(records, vec![change]).await?;
        }
        Ok(replacement)
    }

    /// Answers a request.
    pub async fn answer(
        &self,
        caller: &Caller,
        evidence: Evidence,
        path: &str,
        body: &[u8],
    ) -> Result<Response> {
        match path {
            JOIN_PATH => {
                let request: JoinRequest = from_slice(body)?;
                let description = match &request.machine {
                    Some(machine) => format!("JOIN {machine:?} with token {}", request.secret.id()),
                    None => format!("LOGIN with token {}", request.secret.id()),
                };
                audited(AuditGuard::new(caller, description), self.join(request, evidence)).await
            }
            MOVE_PATH => {
                let request: MoveRequest = from_slice(body)?;
                let audit = AuditGuard::new(caller, format!("MOVE to {:?}", request.machine));
                audited(audit, self.move_machine(request, &evidence)).await
            }
            RENEW_PATH => self.renew(&from_slice(body)?).await,
            LEAVE_PATH => self.leave(caller, from_slice(body)?).await,
            ROSTER_PATH => self.stream_roster(caller, from_slice(body).ok()).await,
            REPORT_PATH => {
                self.survivors.report(daemon(caller)?, &from_slice(body)?).await?;
                json(())
            }
            ADMIN_PATH => {
                let call: Call = from_slice(body)?;
                // The app scheduler's periodic search for lost routers would flood the audit log.
                let daemon = caller.name().and_then(Holder::daemon_with);
                if matches!((&call, daemon), (Call::ListMachines, Some(Holder::AppScheduler))) {
                    return json(self.store.lock().await?.machines());
                }
                audited(AuditGuard::new(caller, format!("{call:?}")), self.execute(caller, call))
                    .await
            }
            LOGINS_PATH => {
                let call: LoginCall = from_slice(body)?;
                let audit = AuditGuard::new(caller, format!("{call:?}"));
                audited(audit, self.manage_logins(caller, &evidence, call)).await
            }
            CI_PATH => {
                let request: CiRequest = from_slice(body)?;
                let description = format!("LOGIN with CI login {}", request.secret.id());
                audited(AuditGuard::new(caller, description), self.certify_ci(request)).await
            }
            _ => Err(AuthorityError::UnknownEndpoint),
        }
    }

    async fn join(
        &self,
        JoinRequest { secret, machine, requests, checks }: JoinRequest,
        mut evidence: Evidence,
    ) -> Result<Response> {
        let keys = requests.iter().map(|(holder, request)| Ok((*holder, verify(request)?)));
        let keys = keys.collect::<Result<BTreeMap<_, _>>>()?;
        let fingerprints = keys.iter().map(|(holder, key)| (*holder, key.fingerprint())).collect();
        let routes_checked = self.check_routes(checks.routes).await;

        if let Some(machine) = &machine {
            // Strangers must not make the leader look up names.
            self.store.lock().await?.token(&secret)?;
            let hosts = machine.normalized()?.hosts;
            evidence = evidence.with_resolved(self.resolver.resolve(&hosts).await);

            // Both results show that the hosts are verified. The probe must not hold the lock.
            let trial =
                self.store.lock().await?.join(now(), &secret, machine, &fingerprints, &evidence);
            if matches!(trial, Ok(_) | Err(AuthorityError::NameTaken { .. }))
                && keys.contains_key(&Holder::Agent)
            {
                reachability::check(machine, checks.agent_ip, &evidence).await?;
            }
        }

        let mut records = self.store.lock().await?;
        let changes = match &machine {
            Some(machine) => {
                match records.join(now(), &secret, machine, &fingerprints, &evidence) {
                    // Only a request with a valid token gets these results, so strangers do not
                    // learn the range.
                    Ok(changes) => routes_checked.map(|()| changes)?,
                    Err(AuthorityError::NameTaken { .. }) => {
                        routes_checked?;
                        // Registrations of agents need the lock, and must not wait for the scan of
                        // all agents.
                        drop(records);
                        records = self.free_names(machine).await?;
                        records.join(now(), &secret, machine, &fingerprints, &evidence)?
                    }
                    Err(error) => return Err(error),
                }
            }
            None => records.log_in(now(), &secret, &fingerprints, &evidence)?,
        };

        let records = self.store.commit(records, changes).await?;
        json(self.join_response(&records, &keys)?)
    }

    async fn move_machine(&self, request: MoveRequest, evidence: &Evidence) -> Result<Response> {
        let MoveRequest { machine, proofs, secret, checks } = request;
        let mut keys = BTreeMap::new();
        for (holder, proof) in proofs {
            let denied = AuthorityError::Denied("a signed request to move may change an address");
            keys.insert(holder, proof.verify_intent(Intent::Move).ok_or(denied)?);
        }

        let fingerprints = keys.iter().map(|(holder, key)| (*holder, key.fingerprint())).collect();
        let verify_move = |records: &Records| {
            let vouched = secret.as_ref().map(|secret| records.vouched_networks(now(), secret));
            Move::verify(records, &fingerprints, &machine, evidence, vouched.unwrap_or_default())
        };

        // A deposed leader would tell a newer machine that it is no member.
        self.leader.confirm().await?;
        let wanted = verify_move(&*self.store.lock().await?)?;
        let is_waiting = self.waiting_moves.lock().await.of(now(), &wanted.from).is_some();
        if !wanted.is_done() && !is_waiting {
            // These checks are slow, so they must not hold the lock of the records.
            self.check_routes(checks.routes).await?;
            reachability::check(&wanted.to, checks.agent_ip, evidence).await?;
            let agents = self.leader.agents().await?;
            wanted.check_vacated(&agents, &self.leader.master_statuses())?;
        }

        let mut records = self.store.lock().await?;
        let wanted = verify_move(&records)?;
        if !wanted.is_done() {
            let moves = self.waiting_moves.lock().await.submit(now(), &records, wanted)?;
            records = self.commit_moves(records, &moves).await?;
        }
        json(JoinResponse { ca_key: None, ..self.join_response(&records, &keys)? })
    }

    async fn commit_moves(&self, records: Locked, moves: &[Move]) -> Result<Locked> {
        // The records change last, so that a repeated request still finds the old addresses.
        for master in self.leader.master_statuses() {
            if let Some(address) = moves.iter().find_map(|next| next.new_address_of(&master)) {
                self.leader.move_master(master.node_id, address).await?;
            }
        }
        self.store.commit(records, Move::changes(now(), moves)).await
    }

    async fn check_routes(&self, routes: Vec<String>) -> Result<()> {
        let Some(range) = self.leader.network_range().await? else { return Ok(()) };
        for route in routes {
            if route.parse().is_ok_and(|destination| range.conflicts_with(destination)) {
                return Err(AuthorityError::RouteOverlap { range, route });
            }
        }
        Ok(())
    }

    fn join_response(
        &self,
        records: &Records,
        keys: &BTreeMap<Holder, ProvenKey>,
    ) -> Result<JoinResponse> {
        let certificates =
            keys.iter().map(|(holder, key)| Ok((*holder, self.issue(records, key)?)));
        let certificates = certificates.collect::<Result<BTreeMap<_, _>>>()?;
        let (subject, _) = certificates.values().next().ok_or(AuthorityError::InvalidKeys)?.clone();

        let mut response = JoinResponse {
            ca: self.ca.certificate_pem().to_owned(),
            ca_key: keys.contains_key(&Holder::Master).then(|| self.ca.key_pem()),
            certificates,
            lifetime_secs: self.own.lifetime_secs,
            roster: Roster { masters: records.roster().masters.clone(), ..Roster::default() },
            member: None,
            acls: None,
            user: None,
        };

        if subject.holder == Holder::User {
            response.user = Some(records.user(&subject.name)?.clone());
        } else {
            response.member = records.machine_of_principal(&subject.name).cloned();
            response.roster = Roster::clone(&self.store.roster());
            response.acls = self.leader.acls();
        }
        Ok(response)
    }

    /// Needs no quorum: a deposed leader may sign a key that was revoked since, but all daemons
    /// refuse that key.
    async fn renew(&self, request: &SigningRequest) -> Result<Response> {
        let key = verify(request)?;
        let records = self.store.lock().await?;
        let (_, certificate) = self.issue(&records, &key)?;
        json(Renewal { certificate, masters: records.roster().masters.clone() })
    }

    /// Like [`renew`](Self::renew), needs no quorum and stores nothing.
    async fn certify_ci(&self, CiRequest { secret, request }: CiRequest) -> Result<Response> {
        let key = verify(&request)?;
        let mut records = self.store.lock().await?;
        let login = Logins::new(&records, now()).with_secret(&secret)?.clone();
        // The clock may have been set since the last roster.
        self.store.publish(&mut records)?;
        let grant = login.rights(now(), &records)?;

        let lifetime = login.certificate_lifetime(now(), &records);
        let subject = Subject { holder: Holder::User, name: login.principal(), hosts: Vec::new() };
        json(CiResponse {
            ca: self.ca.certificate_pem().to_owned(),
            certificate: self.ca.issue(&subject, &key, lifetime).map_err(EnrollmentError::from)?,
            masters: records.roster().masters.clone(),
            grant,
            expires: login.expires().as_secs(),
        })
    }

    fn issue(&self, records: &Records, key: &ProvenKey) -> Result<(Subject, String)> {
        let subject = records.subject(key.fingerprint())?;
        let certificate = self.ca.issue(subject, key, self.own.lifetime());
        Ok((subject.clone(), certificate.map_err(EnrollmentError::from)?))
    }

    async fn stream_roster(&self, caller: &Caller, version: Option<u64>) -> Result<Response> {
        self.survivors.check_in(daemon(caller)?, version).await?;
        // The roster of a deposed leader would undo the latest removals.
        self.leader.confirm().await?;

        let mut lines = self.store.lines();
        let leader = Arc::clone(&self.leader);
        lines.mark_changed();
        let lines = stream::unfold(lines, |mut lines| async move {
            let line = match timeout(HEARTBEAT, lines.changed()).await {
                Ok(changed) => changed.ok().map(|()| lines.borrow_and_update().clone())?,
                Err(_) => Bytes::from_static(b"\n"),
            };
            Some((Ok::<_, Infallible>(line), lines))
        });

        let body = Body::from_stream(lines.take_until(async move { leader.gone().await }));
        Ok(([(CONTENT_TYPE, "application/x-ndjson")], body).into_response())
    }

    async fn execute(&self, caller: &Caller, call: Call) -> Result<Response> {
        if !caller.acls().is_administrator(caller.name()) {
            return Err(AuthorityError::Denied(
                "administrators may manage tokens, users and machines",
            ));
        }
        self.leader.confirm().await?;

        match call {
            Call::ListTokens => json(self.store.lock().await?.usable_tokens(now())),
            Call::ListUsers => json(self.store.lock().await?.users()),
            Call::ListMachines => json(self.store.lock().await?.machines()),
            Call::ListAgents { machine } => self.list_agents(&machine).await,
            Call::CreateToken { purpose, ttl_secs, addresses } => {
                self.create_token(purpose, ttl_secs, addresses).await
            }
            Call::RevokeToken { id } => self.change(|all| all.revoke_token(&id)).await,
            Call::PutUser { name, grant, accepted_harm } => {
                self.put_user(name, grant, accepted_harm.as_deref()).await
            }
            Call::RemoveUser { name, accepted_harm } => {
                self.remove_user(&name, accepted_harm.as_deref()).await
            }
            Call::AdmitUsers => self.survivors.release().await.and_then(json),
            Call::RemoveMachine { name } => self.remove_machine(&name).await,
            Call::LockOutMachine { name } => {
                self.change(|all| Restore::lock_out_newer_machine(now(), all, &name)).await
            }
        }
    }

    async fn put_user(
        &self,
        name: String,
        grant: Grant,
        accepted: Option<&str>,
    ) -> Result<Response> {
        self.change(|all| {
            Logins::new(all, now()).check_new_grant(&name, Some(&grant), accepted)?;
            all.put_user(now(), name, grant)
        })
        .await
    }

    async fn remove_user(&self, name: &str, accepted: Option<&str>) -> Result<Response> {
        self.change(|all| {
            let user = all.user(name)?;
            Logins::new(all, now()).check_new_grant(name, None, accepted)?;
            Ok(all.remove_user(now(), user))
        })
        .await
    }

    async fn manage_logins(
        &self,
        caller: &Caller,
        evidence: &Evidence,
        call: LoginCall,
    ) -> Result<Response> {
        let principal = caller.name().ok_or(AuthorityError::Denied("users may manage logins"))?;
        let is_administrator = caller.acls().is_administrator(Some(principal));
        let may_manage = |login: &Login| is_administrator || login.owner == principal;
        self.leader.confirm().await?;

        match call {
            LoginCall::ListLogins => {
                let records = self.store.lock().await?;
                json(Vec::from_iter(Logins::new(&records, now()).list().filter(may_manage)))
            }
            LoginCall::CreateCiLogin(settings) => {
                let secret = Secret::generate();
                let login = CiLogin::new(now(), &secret, principal, evidence.source(), settings)?;
                self.add_ci_login(secret, login).await
            }
            LoginCall::RevokeLogin { id } => self.revoke_login(&id, may_manage).await,
        }
    }

    async fn add_ci_login(&self, secret: Secret, login: CiLogin) -> Result<Response> {
        let records = self.store.lock().await?;
        let (added, changes) = Logins::new(&records, now()).add(login)?;
        let masters = self.store.commit(records, changes).await?.roster().masters.clone();
        json((Token { kind: TokenKind::Ci, ca: self.ca.fingerprint(), secret, masters }, added))
    }

    async fn revoke_login(
        &self,
        id: &str,
        may_manage: impl Fn(&Login) -> bool,
    ) -> Result<Response> {
        let records = self.store.lock().await?;
        let (login, changes) = Logins::new(&records, now()).revoke(id, may_manage)?;
        let records = self.store.commit(records, changes).await?;

        // A computer's key could still open sessions during that commit.
        if !login.is_for_ci() {
            let change = records.end_sessions(now(), records.user(&login.owner)?);
            self.store.commit(records, vec![change]).await?;
        }
        json(login)
    }

    async fn create_token(
        &self,
        purpose: Purpose,
        ttl_secs: u64,
        addresses: Vec<IpNet>,
    ) -> Result<Response> {
        let secret = Secret::generate();
        let records = self.store.lock().await?;
        let (info, changes) = records.create_token(now(), &secret, purpose, ttl_secs, addresses)?;
        let masters = self.store.commit(records, changes).await?.roster().masters.clone();
        json((
            Token { kind: info.purpose.kind(), ca: self.ca.fingerprint(), secret, masters },
            info,
        ))
    }

    async fn remove_machine(&self, name: &str) -> Result<Response> {
        let member = self.store.lock().await?.machine(name)?.clone();
        if member.principal_name() == self.own.subject.name {
            return Err(AuthorityError::IsLeader(member.machine.name));
        }
        // Revoke the keys last, because the group may need this master's vote to commit its
        // removal.
        if member.is_master() {
            self.leader.remove_masters(&member.machine).await?;
        }
        self.change(|all| Ok(all.remove_machine(now(), all.machine(name)?))).await?;
        json(member)
    }

    /// Commits the changes of `plan`, and deletes obsolete revocations with them.
    async fn change(&self, plan: impl FnOnce(&Records) -> Result<Vec<Change>>) -> Result<Response> {
        let records = self.store.lock().await?;
        let mut changes = records.prune(now());
        changes.extend(plan(&records)?);
        self.store.commit(records, changes).await?;
        json(())
    }
}

/// Answers with the caller's [`Account`]. Needs no [`Authority`].
///
/// # Errors
/// The response cannot be serialized.
pub fn whoami(caller: &Caller) -> Result<Response> {
    json(Account { principal: caller.principal(), grant: caller.acls().main_grant(caller.name()) })
}

/// Returns the maximum size of the caller's request.
pub fn request_bytes_max(caller: &Caller, path: &str) -> usize {
    if path == REPORT_PATH && daemon(caller).is_ok() { REPORT_BYTES_MAX } else { REQUEST_BYTES_MAX }
}

/// Returns the caller's principal, if the caller is a daemon.
fn daemon(caller: &Caller) -> Result<&str> {
    let principal = caller.name().filter(|name| Holder::daemon_with(name).is_some());
    principal.ok_or(AuthorityError::Denied("daemons may follow the users and revocations"))
}

async fn audited(
    audit: AuditGuard,
    request: impl Future<Output = Result<Response>>,
) -> Result<Response> {
    let outcome = request.await;
    audit.log_outcome(&outcome);
    outcome
}

fn verify(request: &SigningRequest) -> Result<ProvenKey> {
    Ok(request.verify().map_err(EnrollmentError::from)?)
}

fn json(body: impl Serialize) -> Result<Response> {
    Ok(([(CONTENT_TYPE, "application/json")], serde_json::to_vec(&body)?).into_response())
}
