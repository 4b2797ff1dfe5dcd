//! Application default credentials, searched in the order of `google/auth/_default.py`.

use std::env;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};

use celeriac_broker::lock::lock;
use google_cloud_auth::credentials::{
    CacheableResource, Credentials as Tokens, external_account, impersonated, mds, service_account,
    user_account,
};
use http::{Extensions, HeaderMap};
use serde_json::Value;

use crate::failure::{causes, limited};
use crate::gcloud::Gcloud;

const QUOTA_PROJECT: &str = "GOOGLE_CLOUD_QUOTA_PROJECT";

/// Builds a source of tokens that names the project to bill: that of the environment, or else `$project`. It is a macro
/// because the builders of Google's crate have no common trait.
macro_rules! build {
    ($builder:expr, $project:expr) => {
        Ok(match env::var(QUOTA_PROJECT).ok().filter(|project| !project.is_empty()).or($project) {
            Some(project) => $builder.with_quota_project_id(project).build()?,
            None => $builder.build()?,
        })
    };
}

pub(crate) struct Credentials {
    source: Source,
    /// Google's provider, which renews its token in the background. `None` until it is loaded, and after a failure.
    tokens: Mutex<Option<Tokens>>,
}

enum Source {
    File(PathBuf),
    MetadataServer,
    Gcloud,
}

impl Credentials {
    /// Finds credentials, and gets their first token. The error says why there is none.
    pub(crate) async fn find(file: Option<&str>) -> Result<Self, String> {
        // Google's crate needs a default crypto provider in rustls. If the program has installed one, that one stays.
        #[expect(deprecated, reason = "aws-lc, which rustls prefers, takes minutes to compile")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        if let Some(file) = file.map(PathBuf::from).or_else(login_file) {
            return Self::open(Source::File(file)).await;
        }
        match Self::open(Source::MetadataServer).await {
            Err(first) => Self::open(Source::Gcloud).await.map_err(|second| format!("{first}; {second}")),
            found => found,
        }
    }

    async fn open(source: Source) -> Result<Self, String> {
        let credentials = Credentials { source, tokens: Mutex::new(None) };
        credentials.headers().await.map(|_| credentials)
    }

    pub(crate) async fn headers(&self) -> Result<HeaderMap, String> {
        // Google's crate never recovers from a refusal or from a request without an answer, so its state is dropped.
        self.current_headers().await.map_err(|reason| {
            self.forget();
            match &self.source {
                Source::File(file) => format!("{}: {reason}{}", file.display(), hint(&reason)),
                Source::MetadataServer => format!("the metadata server: {reason}"),
                Source::Gcloud => format!("gcloud: {reason}"),
            }
        })
    }

    /// Makes the next call read the source again and get a new token.
    pub(crate) fn forget(&self) {
        *self.tokens() = None;
    }

    async fn current_headers(&self) -> Result<HeaderMap, String> {
        let tokens = match &mut *self.tokens() {
            Some(tokens) => tokens.clone(),
            empty => empty.insert(self.source.load().map_err(|error| causes(&*error))?).clone(),
        };
        match limited(tokens.headers(Extensions::new())).await? {
            CacheableResource::New { data, .. } => Ok(data),
            CacheableResource::NotModified => Err("cannot request a token".to_owned()),
        }
    }

    fn tokens(&self) -> MutexGuard<'_, Option<Tokens>> {
        lock(&self.tokens)
    }
}

impl Source {
    fn load(&self) -> Result<Tokens, Box<dyn Error>> {
        match self {
            Source::File(file) => from_file(file),
            Source::MetadataServer => build!(mds::Builder::default(), None),
            Source::Gcloud => Ok(Gcloud::default().into()),
        }
    }
}

/// Google's crate could load the file too, but only by this process's environment, which misses a Python app's changes.
fn from_file(file: &Path) -> Result<Tokens, Box<dyn Error>> {
    let json: Value = serde_json::from_slice(&std::fs::read(file)?)?;
    let text = |field| json.get(field).and_then(Value::as_str).map(str::to_owned);
    let (kind, project) = (text("type").unwrap_or_default(), text("quota_project_id"));
    match kind.as_str() {
        "service_account" => build!(service_account::Builder::new(json), project),
        "authorized_user" => build!(user_account::Builder::new(json), project),
        "external_account" => build!(external_account::Builder::new(json), project),
        "impersonated_service_account" => build!(impersonated::Builder::new(json), project),
        _ => Err(format!("credentials of the type '{kind}' are not supported").into()),
    }
}

/// The file of `gcloud auth application-default login`, if it exists.
fn login_file() -> Option<PathBuf> {
    let in_home = || Some(env::home_dir()?.join(".config/gcloud"));
    let folder = env::var_os("CLOUDSDK_CONFIG").map(PathBuf::from).or_else(in_home)?;
    Some(folder.join("application_default_credentials.json")).filter(|file| file.is_file())
}

/// Advice to append to a certificate error. An app that works in Python may need it, since Python reads the CA
/// certificates for token servers from other variables.
fn hint(reason: &str) -> &'static str {
    if reason.contains("UnknownIssuer") {
        " (set SSL_CERT_FILE to the CA certificates of the token server)"
    } else {
        ""
    }
}
