//! The authenticated user of a connection, with its permissions and rate limits.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use kvorum_auth::{
    AddressLimit, Authenticator, Author, ConnectionPermit, DenialReason, HeldToken, Login,
    Privilege, Reason, UserCertificate,
};
use kvorum_core::{
    Answer, Denial, DeniedCall, Error, Identity, Item, KeyspaceId, Now, Op, Outcome, Output,
    Permissions, Request, Verbs, Want,
};
use kvorum_node::{NodeView, OffloadedTask};

use crate::acl::{CommandFilter, DenialRecorder};
use crate::arg::Arg;
use crate::clients::Entry;
use crate::database::{name_of, unassigned_number};

const CONNECTION_QUOTA: &str = "the quota for connections of this user";

fn connection_permit(login: &Login) -> Outcome<Option<ConnectionPermit>> {
    let Some(quota) = &login.rate_limit else { return Ok(None) };
    quota.connect().map(Some).ok_or_else(|| quota.exceeded(CONNECTION_QUOTA))
}

/// The user of a connection.
pub(crate) struct Principal {
    /// Who knows the users.
    pub(crate) authenticator: Authenticator,
    /// What the connection waits for beside the shard thread.
    pub(crate) offloaded_task: Option<OffloadedTask>,
    /// The commands that its ACL rules deny.
    pub(crate) filter: CommandFilter,
    /// Describes its denials for `ACL LOG`.
    pub(crate) recorder: DenialRecorder,
    connection: Arc<Entry>,
    address: IpAddr,
    /// How many requests its address may still make, if that is limited.
    pace: Option<AddressLimit>,
    login: Login,
    /// Its certificate, while logins are suspended.
    certified: Option<UserCertificate>,
    /// The certificate that it has logged in with, until another login.
    certificate: Option<UserCertificate>,
    /// The token that it has logged in with, until another login.
    token: Option<HeldToken>,
    /// Counts the changes of `login`.
    revision: u64,
    /// The user whose login is suspended. It resumes without another `AUTH`, which clients would not send.
    suspended: Option<String>,
    /// Why logins were suspended when its own was last refused. That suspension may be over.
    suspension_reason: String,
    /// It has not said who it is although it must.
    unauthenticated: bool,
    /// Its identity is that of one request. Renewing it by name would lose the limits of a token.
    is_adopted: bool,
    /// It has logged in at least once.
    pub(crate) welcomed: bool,
    /// The authenticator's generation just before the login was checked. Any other calls for a renewal.
    generation: u64,
    /// The [`Login::generation`] of its last login, which a suspension keeps. It is newer than
    /// `generation` if the users changed during the check.
    login_generation: u64,
    /// Its place among the connections of its user.
    place: Option<ConnectionPermit>,
    /// The keyspace it used last, by name: permissions are about names.
    keyspace: (KeyspaceId, String),
}

impl Principal {
    /// The user of a new connection: nobody, or whom its certificate names.
    pub(crate) fn new(
        authenticator: Authenticator,
        connection: Arc<Entry>,
        certified: Option<UserCertificate>,
    ) -> Principal {
        let address = connection.address.ip();
        // First, so that a requirement of logins that comes meanwhile is noticed later.
        let generation = authenticator.generation();
        let login = authenticator.unauthenticated();
        let unauthenticated = authenticator.is_required();
        let mut principal = Principal {
            offloaded_task: None,
            filter: CommandFilter::default(),
            recorder: DenialRecorder::new(Arc::clone(&connection)),
            connection,
            address,
            pace: authenticator.address_limit(address),
            login,
            certified,
            certificate: None,
            token: None,
            revision: 0,
            suspended: None,
            suspension_reason: String::new(),
            unauthenticated,
            is_adopted: false,
            welcomed: !unauthenticated,
            generation,
            login_generation: 0,
            place: None,
            keyspace: (KeyspaceId::LOCAL, String::new()),
            authenticator,
        };
        principal.log_in_by_certificate();
        principal
    }

    /// Why its user, who is known, cannot be logged in at present.
    pub(crate) fn suspension(&self) -> Option<Error> {
        let is_suspended = self.certified.is_some() || self.suspended.is_some();
        is_suspended.then(|| Error::NotServing(self.suspension_reason.clone().into()))
    }

    /// Whether it must log in before anything else.
    pub(crate) const fn is_unauthenticated(&self) -> bool {
        self.unauthenticated
    }

    /// Fails if its login has ended or is suspended, which can happen between two steps of a command.
    fn require_login(&self) -> Outcome<()> {
        if !self.unauthenticated {
            return Ok(());
        }
        Err(self.suspension().unwrap_or(Error::Unauthenticated("the login has ended".into())))
    }

    /// Where it comes from.
    pub(crate) const fn address(&self) -> IpAddr {
        self.address
    }

    /// Who it is.
    pub(crate) const fn identity(&self) -> &Identity {
        &self.login.identity
    }

    /// Who it is and where it comes from, for logs.
    pub(crate) fn author(&self) -> Author {
        Author { identity: self.identity().clone(), from: Some(self.address) }
    }

    /// Its name, as redis-server would tell it.
    pub(crate) fn name(&self) -> &str {
        self.identity().user().unwrap_or("default")
    }

    /// Goes on as another user, who was let in by the policy of a generation at the earliest.
    ///
    /// # Errors
    /// [`kvorum_core::Error::Overloaded`] if the user has as many connections as it may have.
    pub(crate) fn enter(&mut self, login: Login, generation: u64) -> Outcome<()> {
        let own = login.rate_limit.as_ref();
        // Who logs in again does not need a second place.
        if !own.is_some_and(|own| self.place.as_ref().is_some_and(|place| place.is_of(own))) {
            self.place = connection_permit(&login)?;
        }
        (self.generation, self.certified) = (generation, None);
        self.login_generation = login.generation;
        self.certificate = None;
        self.suspended = None;
        self.token = None;
        self.revision += 1;
        self.filter = CommandFilter::of(&login.identity);
        (self.login, self.unauthenticated, self.welcomed) = (login, false, true);
        self.connection.edit(|profile| profile.user = Arg::copy(self.name().as_bytes()));
        Ok(())
    }

    /// Takes the identity of a request that another front end has admitted and charged to its address.
    pub(crate) fn adopt(&mut self, identity: Identity) {
        let known = identity.user().and_then(|user| self.authenticator.policy().log_in(user).ok());
        self.filter = CommandFilter::of(&identity);
        let rate_limit = known.and_then(|login| login.rate_limit);
        self.login = Login { identity, rate_limit, generation: 0 };
        self.pace = None;
        self.unauthenticated = false;
        self.is_adopted = true;
        self.connection.edit(|profile| profile.user = Arg::copy(self.name().as_bytes()));
    }

    /// Counts an adopted identity against its user's connection quota.
    pub(crate) fn count_connection(&mut self) -> Outcome<()> {
        self.place = connection_permit(&self.login)?;
        Ok(())
    }

    /// Makes the login that has just begun depend on a token.
    pub(crate) fn hold(&mut self, token: Option<HeldToken>) {
        self.token = token;
    }

    /// Rises whenever its permissions may have changed.
    pub(crate) const fn revision(&self) -> u64 {
        self.revision
    }

    /// Goes back to what a new connection is.
    pub(crate) fn leave(&mut self) {
        (self.login, self.place) = (self.authenticator.unauthenticated(), None);
        self.unauthenticated = self.authenticator.is_required();
        self.filter = CommandFilter::default();
        self.suspended = None;
        self.token = None;
        self.revision += 1;
    }

    /// Takes over what has changed about its user since the last turn.
    pub(crate) fn renew(&mut self) {
        self.log_in_by_certificate();
        let generation = self.authenticator.generation();
        let is_current = self.generation == generation
            && self.suspended.is_none()
            && self.token.as_ref().is_none_or(|token| self.authenticator.is_current(token));
        if is_current || self.is_adopted || self.unauthenticated && self.suspended.is_none() {
            return;
        }
        let user = self.suspended.take().or_else(|| self.identity().user().map(str::to_owned));
        let Some(user) = user else {
            // It is anonymous, which ends if the cluster has begun to require logins.
            self.generation = generation;
            return self.leave();
        };
        let certificate = self.certificate.take();
        // This node may have seen only the result of a removal and a restore of the user.
        let certified = certificate.as_ref().map(|one| self.authenticator.by_certificate(one));
        let mut token = self.token.take();
        let login = match &mut token {
            Some(token) => self.authenticator.renew_token(token),
            None => {
                certified.transpose().and(self.authenticator.renew(&user, self.login_generation))
            }
        };
        // Only the refusal can tell: the suspension may be over already.
        if let Err(Reason::Suspended(why)) = login {
            self.leave();
            self.suspended = Some(user);
            self.suspension_reason = why;
        } else if !login.is_ok_and(|login| self.enter(login, generation).is_ok()) {
            self.leave();
        }
        self.certificate = certificate;
        self.token = token;
    }

    /// Whether it may do what needs more than permissions on keys.
    pub(crate) fn authorize(&self, need: Privilege, command: &str) -> Outcome<()> {
        need.check(self.identity(), command)
            .inspect_err(|_| self.refuse(DenialReason::Command, command, command))?;
        self.authenticator.authorize(need, command, self.identity(), Some(self.address))
    }

    /// Records a denial: its object in `ACL LOG`, and `what` in the audit log.
    pub(crate) fn refuse(&self, reason: DenialReason, object: &str, what: &str) {
        self.recorder.record(self.authenticator.denials(), self.name(), reason, object);
        self.authenticator.audit_refusal(self.identity(), Some(self.address), what);
    }

    /// Records the leader's denials in `ACL LOG`.
    pub(crate) fn note_denials(&self, answer: &Answer) {
        for step in &answer.steps {
            match &step.output {
                Output::Command(reply) => reply.denied.iter().for_each(|it| self.note_denial(it)),
                Output::Txn(nested) => self.note_denials(nested),
                _ => {}
            }
        }
    }

    fn note_denial(&self, denied: &DeniedCall) {
        self.recorder.record_call(self.authenticator.denials(), self.name(), denied);
    }

    /// Records that it does something that only administrators may.
    pub(crate) fn note_administration(&self, command: &str) {
        self.authenticator.administered(self.identity(), Some(self.address), command);
    }

    /// Lets an operation pass, or narrows it to what may be seen.
    pub(crate) fn admit(
        &mut self,
        keyspace: KeyspaceId,
        op: &mut Op,
        now: Now,
        node: &dyn NodeView,
    ) -> Outcome<()> {
        self.require_login()?;
        self.charge(|| op.weight(), now)?;
        if self.login.identity.permissions().is_none() {
            return Ok(());
        }
        self.look_up(keyspace, node);
        self.identity().admit_command(&self.keyspace.1, op).map_err(|denial| self.deny(&denial))?;
        self.filter.attach(op);
        Ok(())
    }

    /// Whether all operations of a packed batch may run. It records no denial and charges no rate
    /// limit, so both are left to [`Principal::admit`].
    pub(crate) fn admits_packed(
        &mut self,
        keyspace: KeyspaceId,
        op: &mut Op,
        node: &dyn NodeView,
    ) -> bool {
        if self.is_unauthenticated() || self.pace.is_some() || self.login.rate_limit.is_some() {
            return false;
        }
        if self.identity().permissions().is_none() {
            return true;
        }
        self.look_up(keyspace, node);
        let admits = |op: &mut Op| self.identity().admit_command(&self.keyspace.1, op).is_ok();
        !self.filter.has_rules() && op.parts_mut().iter_mut().all(admits)
    }

    /// Checks its permissions, which `check` gets with the name of the keyspace.
    pub(crate) fn check(
        &mut self,
        keyspace: KeyspaceId,
        node: &dyn NodeView,
        check: impl FnOnce(&Permissions, &str) -> Result<(), Denial>,
    ) -> Outcome<()> {
        self.require_login()?;
        if self.identity().permissions().is_some() {
            self.look_up(keyspace, node);
        }
        let Some(permissions) = self.identity().permissions() else { return Ok(()) };
        check(permissions, &self.keyspace.1).map_err(|denial| self.deny(&denial))
    }

    /// Whether it may write some key of a keyspace with `SET`.
    pub(crate) fn may_write(&mut self, keyspace: KeyspaceId, node: &dyn NodeView) -> bool {
        if self.identity().permissions().is_some() {
            self.look_up(keyspace, node);
        }
        let permissions = self.identity().permissions();
        permissions.is_none_or(|own| own.any_of(&self.keyspace.1, Verbs::WRITE))
            && !self.filter.denies("set")
    }

    /// Whether it may neither write anywhere nor administer.
    pub(crate) fn is_read_only(&self) -> bool {
        let changes = |verbs: Verbs| verbs.contains(Verbs::WRITE) || verbs.contains(Verbs::ADMIN);
        let permissions = self.identity().permissions();
        permissions.is_some_and(|own| !own.grants().iter().any(|grant| changes(grant.verbs)))
    }

    /// Records a denial in the audit log, and returns its error.
    fn deny(&self, denial: &Denial) -> Error {
        let entry = denial.redacted().describe(self.name());
        self.authenticator.audit_refusal(self.identity(), Some(self.address), &entry);
        self.note_denial(&DeniedCall { object: denial.object(), in_script: false });
        denial.error(self.name())
    }

    /// Counts one operation of so many bytes against the rate limits.
    pub(crate) fn charge(&self, bytes: impl FnOnce() -> usize, now: Now) -> Outcome<()> {
        if let Some(pace) = &self.pace {
            pace.take()?;
        }
        if let Some(rate_limit) = &self.login.rate_limit
            && !rate_limit.take(Duration::from_micros(now.mono.0), 1, bytes() as u64)
        {
            return Err(rate_limit.exceeded("the rate limit of this user"));
        }
        Ok(())
    }

    /// Leaves in a page the keys that its scan was admitted to see. The current login may have
    /// changed since, and would then drop keys without an error.
    pub(crate) fn hide(&mut self, scan: &Request, items: &mut Vec<Item>, node: &dyn NodeView) {
        if let Some(permissions) = scan.identity.permissions() {
            self.look_up(scan.keyspace, node);
            permissions.hide(&self.keyspace.1, Want::Header, items);
        }
    }

    /// Whether it may do this with all these keys of a keyspace.
    pub(crate) fn allow<'k>(
        &mut self,
        keyspace: KeyspaceId,
        verbs: Verbs,
        mut keys: impl Iterator<Item = &'k [u8]>,
        node: &dyn NodeView,
    ) -> bool {
        self.look_up(keyspace, node);
        let Some(permissions) = self.login.identity.permissions() else { return true };
        keys.all(|key| permissions.allow(&self.keyspace.1, key, verbs))
    }

    fn log_in_by_certificate(&mut self) {
        let Some(certificate) = self.certified.take() else { return };
        let generation = self.authenticator.generation();
        match self.authenticator.by_certificate(&certificate) {
            // A user with too many connections stays unauthenticated, and is told when logging in.
            Ok(login) => {
                self.certificate = self.enter(login, generation).is_ok().then_some(certificate);
            }
            Err(Reason::Suspended(why)) => {
                self.certified = Some(certificate);
                self.suspension_reason = why;
            }
            Err(_) => {}
        }
    }

    /// Drops the cached name, which a new layout may have given to another keyspace.
    pub(crate) fn forget_keyspace(&mut self) {
        self.keyspace.1.clear();
    }

    /// Finds out how a keyspace is called, unless it is the one it used last.
    fn look_up(&mut self, keyspace: KeyspaceId, node: &dyn NodeView) {
        if self.keyspace.0 != keyspace
            || self.keyspace.1.is_empty()
            || unassigned_number(keyspace).is_some()
        {
            let name = name_of(keyspace, node.layout().as_deref());
            self.keyspace = (keyspace, name.unwrap_or_default());
        }
    }
}
