//! Generates a codec from the schema of the sample exchange.

#[cfg(not(feature = "slow"))]
fn main() {}

#[cfg(feature = "slow")]
fn main() -> Result<(), Box<dyn std::error::Error>> {
    let config = ergo_sbe::GenerationConfig::new("exchange")
        .with_domain_objects(ergo_sbe::DomainVarData::Bytes)
        .with_dispatch(false)
        .with_display_debug(false)
        .with_meta_attributes(false);
    ergo_sbe::generate(std::path::Path::new("../schema/exchange.xml"), config)?.write_to_out_dir()?;
    Ok(())
}
