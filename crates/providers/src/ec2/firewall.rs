//! The security group of the installation in the default VPC of a region.

use super::{
    Ec2,
    api::{Query, items, parse, text},
};
use crate::{
    http::{ApiError, ErrorCause, RequestKind},
    names,
};
use mainstay_drivers::provider::{FirewallRule, INSTALLATION_LABEL};
use mainstay_model::{Error, ErrorCode, Result};
use roxmltree::Node;
use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

/// The pauses between these attempts add up to about a minute, which a new group may need to be
/// listed.
const MAX_ATTEMPTS: u32 = 12;
/// The default limit of inbound rules in a group, for IPv4 and for IPv6 each.
const DEFAULT_QUOTA: usize = 60;
const GROUP_FULL_CODE: &str = "RulesPerSecurityGroupLimitExceeded";
const QUOTA_HINT: &str = "shorten the clusters' allow-lists, or raise \"Inbound or outbound rules per security group\" in the Service Quotas of Amazon VPC";
const IPV4_PARAMETER: &str = "IpRanges.1.CidrIp";
const IPV6_PARAMETER: &str = "Ipv6Ranges.1.CidrIpv6";
/// For each kind of peer: its list and its field in a reply, and its parameter in a request.
const PEERS: [(&str, &str, &str); 4] = [
    ("ipRanges", "cidrIp", IPV4_PARAMETER),
    ("ipv6Ranges", "cidrIpv6", IPV6_PARAMETER),
    ("groups", "groupId", "Groups.1.GroupId"),
    ("prefixListIds", "prefixListId", "PrefixListIds.1.PrefixListId"),
];

/// A rule with one peer, which is a network, a security group or a prefix list.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Permission {
    protocol: String,
    ports: Option<(String, String)>,
    /// The request parameter that names the peer, from [`PEERS`].
    parameter: &'static str,
    peer: String,
}

struct Group {
    id: String,
    inbound: BTreeSet<Permission>,
    outbound: BTreeSet<Permission>,
}

/// The rule that allows all outgoing IPv4 traffic. The protocol `-1` means any.
fn all_outbound() -> BTreeSet<Permission> {
    BTreeSet::from([Permission {
        protocol: "-1".into(),
        ports: None,
        parameter: IPV4_PARAMETER,
        peer: "0.0.0.0/0".into(),
    }])
}

fn wanted_permissions(rules: &[FirewallRule]) -> BTreeSet<Permission> {
    let mut permissions = BTreeSet::new();
    for rule in rules {
        for peer in names::canonical_networks(&rule.sources) {
            let ports = Some((rule.ports.start().to_string(), rule.ports.end().to_string()));
            permissions.insert(Permission {
                protocol: "tcp".into(),
                ports,
                parameter: if peer.contains(':') { IPV6_PARAMETER } else { IPV4_PARAMETER },
                peer,
            });
        }
    }
    permissions
}

/// Returns how many rules count against the quota, with `extra_ipv4` more IPv4 rules.
fn needed_rules(wanted: &BTreeSet<Permission>, extra_ipv4: usize) -> usize {
    let ipv6 = wanted.iter().filter(|permission| permission.parameter == IPV6_PARAMETER).count();
    ipv6.max(wanted.len() - ipv6 + extra_ipv4)
}

/// Warns if the rules exceed the default quota. This is not an error, because the account's actual
/// quota may be higher, and Mainstay cannot read it.
pub(super) fn quota_warning(rules: &[FirewallRule], machines: usize) -> Option<String> {
    let needed = needed_rules(&wanted_permissions(rules), machines);
    (needed > DEFAULT_QUOTA).then(|| {
        format!(
            "the security group needs {needed} inbound rules, and the order fails with EC2's default quota of {DEFAULT_QUOTA}; {QUOTA_HINT}"
        )
    })
}

fn read_permissions(group: Node, set: &str) -> Option<BTreeSet<Permission>> {
    let mut permissions = BTreeSet::new();
    for rule in items(group, set) {
        let protocol = text(rule, "ipProtocol")?;
        let ports = text(rule, "fromPort").zip(text(rule, "toPort"));
        for (list, field, parameter) in PEERS {
            for peer in items(rule, list) {
                permissions.insert(Permission {
                    protocol: protocol.clone(),
                    ports: ports.clone(),
                    parameter,
                    peer: text(peer, field)?,
                });
            }
        }
    }
    Some(permissions)
}

fn read_group(group: Node) -> Option<Group> {
    let inbound = read_permissions(group, "ipPermissions")?;
    let outbound = read_permissions(group, "ipPermissionsEgress")?;
    Some(Group { id: text(group, "groupId")?, inbound, outbound })
}

/// Returns the queries that give the group the wanted rules. Rules are added first, so that traffic
/// which stays allowed is never interrupted.
fn rule_change_queries(group: &Group, wanted: &BTreeSet<Permission>) -> Vec<Query> {
    let outbound = all_outbound();
    let mut queries = vec![];
    for (action, permissions) in [
        ("AuthorizeSecurityGroupEgress", outbound.difference(&group.outbound)),
        ("AuthorizeSecurityGroupIngress", wanted.difference(&group.inbound)),
        ("RevokeSecurityGroupIngress", group.inbound.difference(wanted)),
    ] {
        let mut change = None;
        for (index, permission) in permissions.enumerate() {
            let name = |field: &str| format!("IpPermissions.{}.{field}", index + 1);
            let mut query = change.unwrap_or_else(|| Query::new(action).with("GroupId", &group.id));
            query = query
                .with(&name("IpProtocol"), &permission.protocol)
                .with(&name(permission.parameter), &permission.peer);
            if let Some((from, to)) = &permission.ports {
                query = query.with(&name("FromPort"), from).with(&name("ToPort"), to);
            }
            change = Some(query);
        }
        queries.extend(change);
    }
    queries
}

impl Ec2 {
    pub(super) async fn has_group(&self, region: &str) -> Result<bool> {
        let Some(vpc) = self.default_vpc(region).await? else { return Ok(false) };
        Ok(self.find_group(region, &vpc).await?.is_some())
    }

    /// Gives the security group exactly these inbound rules, and returns its ID. A missing group is
    /// created.
    pub(super) async fn set_group(&self, region: &str, rules: &[FirewallRule]) -> Result<String> {
        let http = &self.api.http;
        let wanted = wanted_permissions(rules);
        let _lock = http.lock_firewall(Some(region)).await;
        let Some(vpc) = self.default_vpc(region).await? else {
            let message = format!("provider {} has no default VPC in {region}", http.name());
            let hint = format!("create one with `aws ec2 create-default-vpc --region {region}`");
            return Err(Error::failed(ErrorCode::ProviderRefused, message).with_hint(hint));
        };
        for attempt in 0..MAX_ATTEMPTS {
            tokio::time::sleep(Duration::from_secs(1) * attempt).await;
            if let Some(id) = self.try_set_group(region, &vpc, &wanted).await? {
                return Ok(id);
            }
        }
        let message = format!(
            "the security group of provider {} in {region} was changed by another request",
            http.name()
        );
        Err(Error::unavailable(ErrorCode::ProviderRefused, message).with_hint("try again later"))
    }

    /// Creates or updates the group. Returns `None` if EC2's listing was out of date.
    async fn try_set_group(
        &self,
        region: &str,
        vpc: &str,
        wanted: &BTreeSet<Permission>,
    ) -> Result<Option<String>> {
        let group = match self.find_group(region, vpc).await? {
            None => self.create_group(region, vpc).await?,
            found => found,
        };
        let Some(group) = group else { return Ok(None) };
        let mut queries: VecDeque<Query> = rule_change_queries(&group, wanted).into();
        let mut was_full = false;
        while let Some(query) = queries.pop_front() {
            match self.api.send_with_group(RequestKind::Write, region, query.clone()).await? {
                Ok(_) => {}
                // Revoke the old rules first, then retry. They must not stay open, even if the new
                // ones never fit.
                Err(refusal) if refusal.code == GROUP_FULL_CODE && !was_full => {
                    was_full = true;
                    queries.push_back(query);
                }
                Err(refusal) if refusal.code == GROUP_FULL_CODE => {
                    return Err(self.group_full_error(region, wanted, &refusal));
                }
                Err(refusal)
                    if matches!(
                        refusal.code.as_str(),
                        "InvalidPermission.Duplicate" | "InvalidPermission.NotFound"
                    ) =>
                {
                    return Ok(None);
                }
                Err(refusal) => return Err(self.api.http.refusal_error(&refusal)),
            }
        }
        Ok(Some(group.id))
    }

    fn group_full_error(
        &self,
        region: &str,
        wanted: &BTreeSet<Permission>,
        refusal: &ApiError,
    ) -> Error {
        let message = format!(
            "the security group of provider {} in {region} needs {} inbound rules, which is over the account's quota ({}), so new \
             addresses are not let in",
            self.api.http.name(),
            needed_rules(wanted, 0),
            refusal.code
        );
        Error::conflict(ErrorCode::ProviderQuota, message).with_hint(QUOTA_HINT)
    }

    async fn default_vpc(&self, region: &str) -> Result<Option<String>> {
        let query = Query::new("DescribeVpcs").filter("is-default", "true");
        Ok(self.api.list(region, query, "vpcSet", |vpc| text(vpc, "vpcId")).await?.pop())
    }

    async fn find_group(&self, region: &str, vpc: &str) -> Result<Option<Group>> {
        let query = Query::new("DescribeSecurityGroups")
            .filter("group-name", &names::firewall_name(&self.installation))
            .filter("vpc-id", vpc);
        Ok(self.api.list(region, query, "securityGroupInfo", read_group).await?.pop())
    }

    /// Returns `None` if the group exists already.
    async fn create_group(&self, region: &str, vpc: &str) -> Result<Option<Group>> {
        let query = Query::new("CreateSecurityGroup")
            .with("GroupName", &names::firewall_name(&self.installation))
            .with("GroupDescription", "Managed by Mainstay. Manual changes are overwritten.")
            .with("VpcId", vpc)
            .tags(1, "security-group", &[(INSTALLATION_LABEL, self.installation.as_str())]);
        let reply = self.api.send(RequestKind::Write, region, query).await?;
        let Some(body) = self.api.http.require_success_unless(ErrorCause::Exists, reply)? else {
            return Ok(None);
        };
        let id = parse(&body, |root| text(root, "groupId"))
            .ok_or_else(|| self.api.http.unexpected_reply_error("groupId is missing"))?;
        Ok(Some(Group { id, inbound: BTreeSet::new(), outbound: all_outbound() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: &str = "<item><groupId>sg-1</groupId>
        <ipPermissionsEgress><item><ipProtocol>-1</ipProtocol><ipRanges><item><cidrIp>0.0.0.0/0</cidrIp></item></ipRanges></item>
        </ipPermissionsEgress>
        <ipPermissions><item><ipProtocol>tcp</ipProtocol><fromPort>22</fromPort><toPort>22</toPort>
        <ipRanges><item><cidrIp>10.0.0.0/8</cidrIp></item></ipRanges></item></ipPermissions></item>";

    fn forms(source: &str) -> Vec<String> {
        let wanted =
            wanted_permissions(&[FirewallRule { ports: 22..=22, sources: vec![source.into()] }]);
        rule_change_queries(&parse(GROUP.as_bytes(), read_group).unwrap(), &wanted)
            .into_iter()
            .map(|query| query.form)
            .collect()
    }

    #[test]
    fn equal_rules_need_no_request() {
        assert!(forms("10.1.2.3/8").is_empty());
    }

    #[test]
    fn each_ip_version_has_its_own_quota() {
        let sources = (1..=58)
            .flat_map(|n| [format!("192.0.2.{n}/32"), format!("2001:db8::{n}/128")])
            .collect();
        let rules = [FirewallRule { ports: 22..=22, sources }];
        assert_eq!(quota_warning(&rules, 2), None);
        assert!(quota_warning(&rules, 3).unwrap().contains("needs 61 inbound rules"));
    }

    #[test]
    fn rules_are_added_before_others_are_revoked() {
        let [add, revoke]: [String; 2] = forms("::/0").try_into().unwrap();
        assert!(add.starts_with("Action=AuthorizeSecurityGroupIngress"), "{add}");
        assert!(add.contains("CidrIpv6=%3A%3A%2F0"), "{add}");
        assert!(revoke.starts_with("Action=RevokeSecurityGroupIngress"), "{revoke}");
        assert!(revoke.contains("CidrIp=10.0.0.0%2F8"), "{revoke}");
    }
}
