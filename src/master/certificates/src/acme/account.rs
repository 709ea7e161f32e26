//! The cluster's one account at a CA, kept in a Secret.

use barque_config::AcmeConfig;
use barque_process::errors::chain;
use barque_runtime::DutyContext;
use barque_store::Revision;
use instant_acme::{Account, AccountCredentials, NewAccount};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tracing::{info, warn};

use super::error::Error;
use super::secrets::{self, SYSTEM};
use super::transport;

#[derive(Clone, Serialize, Deserialize)]
struct Stored {
    /// The account's URL.
    id: String,
    /// The contact that the CA has.
    email: Option<String>,
    /// [`AccountCredentials`], which cannot be cloned.
    credentials: Value,
}

/// Opens the account, and registers it on first use.
#[derive(Default)]
pub struct Accounts {
    /// Held while the Secret may change, so that concurrent orders register one account. It keeps an account
    /// that could not be stored yet, because CAs limit registrations.
    unsaved: Mutex<Option<Stored>>,
}

fn secret_name(server: &str) -> String {
    secrets::name("acme-account-", &json!([server]))
}

fn load(context: &DutyContext, name: &str) -> Result<Option<(Stored, Revision)>, Error> {
    let snapshot = context.store.view().snapshot();
    let Some(record) = snapshot.find("secrets", SYSTEM, name) else { return Ok(None) };
    let stored = secrets::read(record).ok_or_else(|| Error::Credentials(name.to_owned()))?;
    Ok(Some((stored, record.revision())))
}

impl Accounts {
    /// Fetches the directory at `server`, so it fails while the CA cannot be reached.
    pub async fn open(&self, context: &DutyContext, config: &AcmeConfig, server: &str) -> Result<Account, Error> {
        let name = secret_name(server);
        let builder = Account::builder_with_http(transport::client(config.ca_file.as_deref())?);
        let mailto = config.email.as_ref().map(|email| format!("mailto:{email}"));
        let contact: Vec<&str> = mailto.iter().map(String::as_str).collect();

        let mut unsaved = self.unsaved.lock().await;
        let (mut stored, revision) = match (load(context, &name)?, unsaved.take()) {
            (Some((stored, revision)), _) => (stored, Some(revision)),
            (None, Some(stored)) => (stored, None),
            (None, None) => {
                let new = NewAccount { contact: &contact, terms_of_service_agreed: true, only_return_existing: false };
                let registrar = Account::builder_with_http(transport::client(config.ca_file.as_deref())?);
                let (account, credentials) = registrar.create(&new, server.to_owned(), None).await?;
                let id = account.id().to_owned();
                info!(account = id, "registered an ACME account");
                (Stored { id, email: config.email.clone(), credentials: json!(credentials) }, None)
            }
        };
        if revision.is_none() {
            *unsaved = Some(stored.clone());
            secrets::put(context, SYSTEM, &name, None, secrets::own(&stored)).await?;
            *unsaved = None;
        }
        drop(unsaved);

        let credentials: AccountCredentials =
            serde_json::from_value(stored.credentials.clone()).map_err(|_| Error::Credentials(name.clone()))?;
        let account = builder.from_credentials(credentials).await?;
        if stored.email != config.email {
            stored.email.clone_from(&config.email);
            let updated = match account.update_contacts(&contact).await.map_err(Error::from) {
                Ok(()) => {
                    secrets::put(context, SYSTEM, &name, revision, secrets::own(&stored)).await.map_err(Error::from)
                }
                Err(error) => Err(error),
            };
            // A renewal matters more.
            if let Err(error) = updated {
                warn!(error = chain(&error), "cannot update acme.email at the CA, will retry with the next order");
            }
        }
        Ok(account)
    }

    /// Deletes the Secret of an account that the CA no longer knows, so that the next order registers another.
    pub async fn forget(&self, context: &DutyContext, server: &str, id: &str) -> Result<(), Error> {
        let (name, _guard) = (secret_name(server), self.unsaved.lock().await);
        let Some((_, revision)) = load(context, &name)?.filter(|(stored, _)| stored.id == id) else { return Ok(()) };
        warn!(account = id, "the CA does not know the ACME account, will register another");
        Ok(secrets::delete(context, &name, Some(revision)).await?)
    }
}
