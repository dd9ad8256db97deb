//! The application that the demo makes highly available: either the bundled ledger or PostgreSQL.

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
};

use anyhow::Result;

use super::{
    PORT,
    postgresql::PostgreSql,
    workload::{ApplicationConnector, to_ledger},
};
use crate::machines::pair::{LaboratoryPair, PairSpec};

/// An application that acknowledges records.
#[derive(Debug, Clone)]
pub enum Application {
    /// The bundled ledger, which appends lines to a file and syncs each line.
    Ledger,
    /// A database server, run by the scripts of `modules/postgresql`.
    PostgreSql(PostgreSql),
}

impl Application {
    /// Chooses PostgreSQL if it is installed and `ledger` is false. Otherwise chooses the ledger.
    pub fn choose(ledger: bool) -> Self {
        let installed = if ledger { None } else { PostgreSql::installed() };
        installed.map_or(Self::Ledger, Self::PostgreSql)
    }

    /// Returns a description for the user.
    pub fn name(&self) -> String {
        match self {
            Self::Ledger => "a ledger that appends lines and makes each durable".to_owned(),
            Self::PostgreSql(server) => format!("PostgreSQL ({})", server.bin().display()),
        }
    }

    /// Returns the specification of a pair that runs this application. Creates the replicated
    /// directory inside `directory`.
    ///
    /// # Errors
    /// Fails if the directory cannot be created.
    pub fn spec(&self, directory: &Path, program: &Path) -> Result<PairSpec> {
        let mut spec = super::spec(directory, program)?;
        if let Self::PostgreSql(server) = self {
            let data = spec.replicated.clone().unwrap_or_else(PathBuf::new);
            spec.variables = server.variables(&data);
            spec.scripts = server.scripts(directory);
        }
        Ok(spec)
    }

    /// Creates the application's initial data on the disk of the node that will be the first
    /// primary.
    ///
    /// # Errors
    /// Fails if one of the application's programs fails.
    pub fn prepare(&self, disk: &Path) -> Result<()> {
        match self {
            Self::Ledger => Ok(()),
            Self::PostgreSql(server) => server.create(disk),
        }
    }

    pub fn client(&self, address: IpAddr) -> ApplicationConnector {
        match self {
            Self::Ledger => to_ledger((address, PORT).into()),
            Self::PostgreSql(_) => PostgreSql::client((address, PORT).into()),
        }
    }

    /// Runs the application's own integrity checks and returns a summary of them. If a check needs
    /// the service to be stopped, the service stays stopped.
    ///
    /// # Errors
    /// Fails with the application's own message if the data is corrupt.
    pub fn verify(&self, pair: &LaboratoryPair) -> Result<String> {
        match self {
            Self::Ledger => Ok(String::new()),
            Self::PostgreSql(server) => server.verify(pair),
        }
    }
}
