//! The tenant to which a container belongs.

use mezzo_types::top_level_role;

/// The key of the agent's caches and limits. The principal alone does not identify a team, because
/// the apps of all teams have the principal of the app scheduler.
///
/// A cache goes by the whole tenant. A limit goes by [`Tenant::top_level`], because a team can
/// invent sub-roles.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Tenant {
    /// The framework's [principal](crate::short_principal); empty if the framework has no
    /// principal.
    pub principal: String,
    /// The role that the container's resources are allocated to.
    pub role: String,
}

impl Tenant {
    /// Returns the tenant with its top-level role, such as `shop` for `shop/web`.
    #[must_use]
    pub fn top_level(&self) -> Tenant {
        Tenant { principal: self.principal.clone(), role: top_level_role(&self.role).to_owned() }
    }
}
