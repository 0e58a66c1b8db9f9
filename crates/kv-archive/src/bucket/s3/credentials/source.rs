//! `Source`: where the keys come from. It follows from variables and profiles, without a request.

use rusty_s3::Credentials;
use url::{Host, Url};

use super::profiles::{self, Profiles};
use crate::bucket::location;
use crate::bucket::s3::Variables;

const KEY: &str = "AWS_ACCESS_KEY_ID";
const SECRET: &str = "AWS_SECRET_ACCESS_KEY";
const TOKENS: [&str; 2] = ["AWS_SESSION_TOKEN", "AWS_SECURITY_TOKEN"];

/// The agents of ECS and EKS. No other machine gets the token of a container without TLS.
const CONTAINER_HOSTS: [&str; 3] = ["169.254.170.2", "169.254.170.23", "[fd00:ec2::23]"];

/// A longer chain of `source_profile` is an error.
const MAX_ROLES: usize = 8;

#[derive(Clone, PartialEq, Eq)]
pub(super) enum Source {
    Keys(Credentials),
    /// A program and its arguments.
    Process(Vec<String>),
    WebIdentity {
        role: Role,
        token_file: String,
    },
    /// A role that the keys of another source assume.
    Assumed {
        role: Role,
        by: Box<Source>,
    },
    Container(Url),
    Instance {
        endpoint: Url,
        /// Version 1 of the metadata service is forbidden.
        needs_token: bool,
    },
}

/// The parameters that name a role and its session to STS.
pub(super) type Role = Vec<(&'static str, String)>;

impl Source {
    /// Returns the first source that is configured. That is never the instance's role by default.
    ///
    /// # Errors
    /// A setting is invalid, or where keys were looked for.
    pub(super) fn choose(variable: Variables<'_>) -> Result<Source, String> {
        if let Some(keys) = Source::environment(variable)? {
            return Ok(keys);
        }
        let files = Profiles::read(variable);
        let name = profiles::chosen(variable);
        if let Some(source) = Source::profile(variable, &files, &name, 0)? {
            return Ok(source);
        }
        // A mistyped name must not select another identity.
        let is_known = name == "default" || files.has(&name);
        let others = || Source::web_identity(variable).or_else(|| Source::container(variable));
        is_known.then(others).flatten().unwrap_or_else(|| {
            Err(format!(
                "no credentials: {KEY} and {SECRET} are not set; {}. For the role of an EC2 instance, add the \
                 option credentials=instance to the URL",
                files.lack
            ))
        })
    }

    /// # Errors
    /// Only one of the two keys is set.
    pub(super) fn environment(variable: Variables<'_>) -> Result<Option<Source>, String> {
        let complete = |_| keys(variable).ok_or_else(|| format!("set both {KEY} and {SECRET}, or neither"));
        variable(KEY).or_else(|| variable(SECRET)).map(complete).transpose()
    }

    /// # Errors
    /// The metadata service is turned off, or its address is invalid.
    pub(super) fn instance(variable: Variables<'_>) -> Result<Source, String> {
        const ENDPOINT: &str = "AWS_EC2_METADATA_SERVICE_ENDPOINT";
        if variable("AWS_EC2_METADATA_DISABLED").is_some_and(|it| it.eq_ignore_ascii_case("true")) {
            return Err("AWS_EC2_METADATA_DISABLED forbids the role of the instance".to_owned());
        }
        let files = Profiles::read(variable);
        let profile = profiles::chosen(variable);
        // A profile has these names without their prefix.
        let setting = |name: &str| variable(name).or_else(|| files.value(&profile, &name["AWS_".len()..]));
        let is = |name, value| setting(name).is_some_and(|own| own.eq_ignore_ascii_case(value));
        let host = if is("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE", "IPv6") {
            "[fd00:ec2::254]"
        } else {
            "169.254.169.254"
        };
        let endpoint = setting(ENDPOINT).unwrap_or_else(|| format!("http://{host}"));
        let endpoint = location::endpoint(&endpoint).map_err(|reason| format!("{ENDPOINT}: {reason}"))?;
        Ok(Source::Instance { endpoint, needs_token: is("AWS_EC2_METADATA_V1_DISABLED", "true") })
    }

    /// Its name in an error.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Source::Keys(_) => "the keys",
            Source::Process(_) => "credential_process",
            Source::WebIdentity { .. } => "the web identity",
            Source::Assumed { .. } => "the role of the profile",
            Source::Container(_) => "the endpoint of the container",
            Source::Instance { .. } => "the role of the instance",
        }
    }

    fn web_identity(variable: Variables<'_>) -> Option<Result<Source, String>> {
        let token_file = variable("AWS_WEB_IDENTITY_TOKEN_FILE")?;
        let arn =
            variable("AWS_ROLE_ARN").ok_or_else(|| "AWS_WEB_IDENTITY_TOKEN_FILE needs AWS_ROLE_ARN".into());
        Some(arn.map(|arn| Source::WebIdentity {
            role: role(arn, variable("AWS_ROLE_SESSION_NAME")),
            token_file,
        }))
    }

    fn container(variable: Variables<'_>) -> Option<Result<Source, String>> {
        let relative = variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
            .map(|path| format!("http://{}/{}", CONTAINER_HOSTS[0], path.trim_start_matches('/')));
        let text = relative.or_else(|| variable("AWS_CONTAINER_CREDENTIALS_FULL_URI"))?;
        let is_near = |url: &Url| match url.host() {
            Some(Host::Ipv4(address)) if address.is_loopback() => true,
            _ => url
                .host_str()
                .is_some_and(|it| CONTAINER_HOSTS.contains(&it) || ["localhost", "[::1]"].contains(&it)),
        };
        let url = Url::parse(&text)
            .ok()
            .filter(|url| url.scheme() == "https" || url.scheme() == "http" && is_near(url));
        Some(url.map(Source::Container).ok_or_else(|| {
            "AWS_CONTAINER_CREDENTIALS_FULL_URI needs https, a loopback address, or that of ECS or EKS".into()
        }))
    }

    /// `depth` counts the roles that the keys of this profile are for.
    fn profile(
        variable: Variables<'_>,
        files: &Profiles,
        name: &str,
        depth: usize,
    ) -> Result<Option<Source>, String> {
        let value = |key| files.value(name, key);
        let refusal = |problem| format!("the profile [{name}] {problem}");
        let own = files.find(name, keys);
        let Some(arn) = value("role_arn").filter(|_| depth == 0 || own.is_none()) else {
            let source = own.or_else(|| files.command(name).map(Source::Process));
            if source.is_none() && value("sso_role_name").or_else(|| value("login_session")).is_some() {
                return Err(refusal(
                    "needs a login: use `aws configure export-credentials` as a credential_process",
                ));
            }
            return Ok(source);
        };
        let mut role = role(arn, value("role_session_name"));
        role.extend(value("duration_seconds").map(|seconds| ("DurationSeconds", seconds)));
        if let Some(token_file) = value("web_identity_token_file") {
            return Ok(Some(Source::WebIdentity { role, token_file }));
        }
        role.extend(value("external_id").map(|id| ("ExternalId", id)));
        let by = match (value("source_profile"), value("credential_source").as_deref()) {
            _ if depth == MAX_ROLES => return Err(refusal("is in a circle of source_profile")),
            (Some(other), None) => Source::profile(variable, files, &other, depth + 1)?,
            (None, Some("EcsContainer")) => Source::container(variable).transpose()?,
            (None, Some("Ec2InstanceMetadata")) => Some(Source::instance(variable)?),
            (None, None) if own.is_some() => return Ok(own),
            _ => None,
        };
        let by =
            by.ok_or_else(|| refusal("needs one source_profile or credential_source that has credentials"))?;
        Ok(Some(Source::Assumed { role, by: Box::new(by) }))
    }
}

fn role(arn: String, session: Option<String>) -> Role {
    vec![("RoleArn", arn), ("RoleSessionName", session.unwrap_or_else(|| "moon".to_owned()))]
}

/// A profile has the names of the variables, in lower case.
fn keys(value: Variables<'_>) -> Option<Source> {
    let token = TOKENS.into_iter().find_map(value);
    Some(Source::Keys(credentials(value(KEY)?, value(SECRET)?, token)))
}

pub(super) fn credentials(key: String, secret: String, token: Option<String>) -> Credentials {
    match token {
        Some(token) => Credentials::new_with_token(key, secret, token),
        None => Credentials::new(key, secret),
    }
}
