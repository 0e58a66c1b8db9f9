//! Whether a list of ciphers in the notation of OpenSSL allows every cipher that a node accepts.
//! The lists are in lower case. A list that is not understood counts as one that does not.

const TLS_13: [&str; 3] =
    ["tls_aes_128_gcm_sha256", "tls_aes_256_gcm_sha384", "tls_chacha20_poly1305_sha256"];

/// Each of them is used with ECDHE, and with an RSA or an ECDSA certificate.
const TLS_12: [&str; 3] = ["aes128-gcm-sha256", "aes256-gcm-sha384", "chacha20-poly1305"];

/// The groups that contain all ciphers of a node.
const STRONG: [&str; 5] = ["default", "all", "high", "ecdhe", "eecdh"];

/// The groups that contain no cipher of a node.
const OTHERS: &str = "medium low exp export null anull enull adh aecdh md5 sha sha1 rc2 rc4 des 3des idea seed \
                      camellia aria aesccm cbc dss psk srp krsa rsa dh dhe edh sslv2 sslv3 tlsv1";

/// Judges the value of `tls-ciphersuites`.
pub(super) fn allows_all_of_tls_13(list: &str) -> bool {
    list.is_empty() || TLS_13.iter().all(|suite| list.split(':').any(|name| name.trim() == *suite))
}

/// Judges the value of `tls-ciphers`.
pub(super) fn allows_all_of_tls_12(list: &str) -> bool {
    let words = Vec::from_iter(list.split([':', ',', ' ']));
    let has = |word: &str| words.contains(&word);
    let has_group = |group: &str| has(&format!("ecdhe+{group}")) || has(&format!("eecdh+{group}"));
    let adds = |cipher: &&str| {
        has_group(if cipher.starts_with("aes") { "aesgcm" } else { "chacha20" })
            || ["rsa", "ecdsa"].iter().all(|key| has(&format!("ecdhe-{key}-{cipher}")))
    };
    let mut removed = words.iter().filter_map(|word| word.strip_prefix(['!', '-']));
    (list.is_empty() || STRONG.into_iter().any(has) || TLS_12.iter().all(adds))
        && removed.all(|group| OTHERS.split(' ').any(|other| other == group))
}
