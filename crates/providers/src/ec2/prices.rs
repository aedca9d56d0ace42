//! On-demand prices from the Price List API.

use super::{GLOBAL_REGION, api::Api};
use crate::http::{MAX_PAGES, RequestKind};
use mainstay_model::{
    Result,
    provider::{HOURS_PER_MONTH, Price},
};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::HashMap;

const LINUX_ON_DEMAND: [(&str, &str); 5] = [
    ("operatingSystem", "Linux"),
    ("operation", "RunInstances"),
    ("tenancy", "Shared"),
    ("preInstalledSw", "NA"),
    ("capacitystatus", "Used"),
];

/// The prices of one region, in USD.
pub struct Prices {
    instances_per_hour: HashMap<String, f64>,
    address_per_hour: f64,
    gib_per_month: f64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    /// Each entry is a JSON document.
    price_list: Vec<String>,
    next_token: Option<String>,
}

struct Product {
    /// The usage type, which begins with a code of the region: `EUC1-BoxUsage:t3.small`.
    usage: String,
    usd: f64,
}

impl Prices {
    pub async fn fetch(api: &Api, region: &str) -> Result<Self> {
        let usd = |products: Vec<Product>, usage: &str| {
            let found = products.iter().find(|product| product.usage.ends_with(usage));
            found.map(|product| product.usd).ok_or_else(|| {
                api.http.unexpected_reply_error(format!("the price of {usage} is missing"))
            })
        };
        let gib_per_month = usd(
            products(api, "AmazonEC2", region, &[("volumeApiName", "gp3")]).await?,
            "EBS:VolumeUsage.gp3",
        )?;
        let address_per_hour =
            usd(products(api, "AmazonVPC", region, &[]).await?, "PublicIPv4:InUseAddress")?;
        let instances = products(api, "AmazonEC2", region, &LINUX_ON_DEMAND).await?;
        let by_type = instances.iter().filter_map(|product| {
            Some((product.usage.split_once("BoxUsage:")?.1.to_owned(), product.usd))
        });
        Ok(Prices { instances_per_hour: by_type.collect(), address_per_hour, gib_per_month })
    }

    /// The price of an instance with its public IPv4 address and its disk. `None` if it is unknown.
    pub fn price(&self, instance_type: &str, disk_gib: u64) -> Option<Price> {
        let instance = self.instances_per_hour.get(instance_type).filter(|usd| **usd > 0.0)?;
        let per_month = (instance + self.address_per_hour) * HOURS_PER_MONTH
            + self.gib_per_month * disk_gib as f64;
        Some(Price {
            per_hour: per_month / HOURS_PER_MONTH,
            per_month,
            currency: "USD".into(),
            includes_vat: false,
        })
    }
}

/// Lists the service's products in the region whose attributes match all `filters`.
async fn products(
    api: &Api,
    service: &str,
    region: &str,
    filters: &[(&str, &str)],
) -> Result<Vec<Product>> {
    let term = |(field, value): &(&str, &str)| json!({ "Type": "TERM_MATCH", "Field": field, "Value": value });
    let filters: Vec<Value> = [("regionCode", region)].iter().chain(filters).map(term).collect();
    let mut body = json!({ "ServiceCode": service, "Filters": filters, "FormatVersion": "aws_v1", "MaxResults": 100 });
    let url = api.http.url(&format!("https://api.pricing.{GLOBAL_REGION}.amazonaws.com"), "/")?;
    let headers = [
        ("content-type", "application/x-amz-json-1.1".to_owned()),
        ("x-amz-target", "AWSPriceListService.GetProducts".to_owned()),
    ];
    let mut all = vec![];
    for _ in 0..MAX_PAGES {
        let request = api.signed_request(
            RequestKind::Read,
            "pricing",
            GLOBAL_REGION,
            url.clone(),
            &headers,
            body.to_string(),
        );
        let reply = api.http.require_success(api.http.send(&request).await?)?;
        let page: Page =
            serde_json::from_slice(&reply).map_err(|e| api.http.unexpected_reply_error(e))?;
        all.extend(page.price_list.iter().filter_map(|document| read_product(document)));
        let Some(token) = page.next_token.filter(|token| !token.is_empty()) else { return Ok(all) };
        body["NextToken"] = token.into();
    }
    Err(api.http.endless_list_error())
}

fn read_product(document: &str) -> Option<Product> {
    let document: Value = serde_json::from_str(document).ok()?;
    let attributes = &document["product"]["attributes"];
    // Outposts and local zones have prices of their own.
    if attributes["locationType"].as_str().is_some_and(|kind| kind != "AWS Region") {
        return None;
    }
    let term = document["terms"]["OnDemand"].as_object()?.values().next()?;
    let dimension = term["priceDimensions"].as_object()?.values().next()?;
    Some(Product {
        usage: attributes["usagetype"].as_str()?.into(),
        usd: dimension["pricePerUnit"]["USD"].as_str()?.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_price_includes_disk_and_address() {
        let prices = Prices {
            instances_per_hour: HashMap::from([("small".into(), 0.75)]),
            address_per_hour: 0.25,
            gib_per_month: 0.5,
        };
        assert_eq!(prices.price("small", 40).map(|price| price.per_month), Some(750.0));
        assert_eq!(prices.price("large", 40), None);
    }
}
