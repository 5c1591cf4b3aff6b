//! The account at the certificate authority.

use std::time::Duration;

use http::Uri;
use instant_acme::{Error, NewAccount};
use mezzo_apps_certificates::Account;
use mezzo_apps_model::certificates::AcmeSettings;
use mezzo_sdk::Master;
use mezzo_sdk::v1::secrets::KeyState;
use tokio::time::timeout;

use super::error::{AcmeError, type_of};
use super::transport::account_builder;

/// Maximum time for which `mezzo cluster acme` waits for the authority.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(20);

/// New settings, which count only once the authority has accepted them.
#[derive(Debug)]
pub(crate) struct Registration {
    pub(crate) settings: AcmeSettings,
    /// The stored account at the same directory.
    pub(crate) former: Option<Account>,
}

impl Registration {
    /// Updates the former account if the authority still knows it, and otherwise creates an
    /// account.
    pub(crate) async fn run(self, master: &Master) -> Result<Account, AcmeError> {
        // The library panics on an invalid URL.
        let directory = &self.settings.directory;
        if !directory.parse::<Uri>().is_ok_and(|url| url.scheme_str() == Some("https")) {
            return Err(AcmeError::Directory(directory.clone()));
        }

        let status = master.secrets_status().await?;
        if status.key() != KeyState::Ready {
            return Err(AcmeError::MasterKey(status.problem));
        }
        if !status.confidential {
            return Err(AcmeError::Plaintext);
        }

        let registering = timeout(REGISTRATION_TIMEOUT, self.register());
        registering.await.unwrap_or(Err(AcmeError::Timeout(REGISTRATION_TIMEOUT)))
    }

    async fn register(self) -> Result<Account, AcmeError> {
        let Registration { settings, former } = self;
        let address = format!("mailto:{}", settings.email);
        let contact = &[address.as_str()];

        // Keep the former account, unless the directory no longer accepts it.
        if let Some(former) = former {
            let account = Account { settings: settings.clone(), ..former };
            let updated = log_in(&account).await?.update_contacts(contact).await;
            match updated {
                Ok(()) => return Ok(account),
                Err(Error::Api(problem))
                    if matches!(type_of(&problem), "accountDoesNotExist" | "unauthorized") => {}
                Err(error) => return Err(error.into()),
            }
        }

        let new = NewAccount {
            contact,
            terms_of_service_agreed: settings.agree_tos,
            only_return_existing: false,
        };
        let builder = account_builder(&settings).await?;
        let (_, credentials) = builder.create(&new, settings.directory.clone(), None).await?;
        Ok(Account {
            settings,
            credentials: serde_json::to_string(&credentials).map_err(Error::Json)?,
        })
    }
}

/// Reads the directory, and returns a client that signs with the account's key.
pub(super) async fn log_in(account: &Account) -> Result<instant_acme::Account, AcmeError> {
    let credentials = serde_json::from_str(&account.credentials).map_err(|_| Error::KeyRejected)?;
    Ok(account_builder(&account.settings).await?.from_credentials(credentials).await?)
}
