fn main() -> Result<(), Box<dyn std::error::Error>> {
let token = std::fs::read_to_string("billing.token")?;
let client = strandline_http::client::Client::new("https://events.example.com:7878")?;
let client = client.with_token(token.trim()).with_ca_file("ca.pem")?;
let store = strandline_http::connect_with(client, std::time::Duration::from_secs(60))?;
Ok(())
}
