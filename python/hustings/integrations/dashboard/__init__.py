"""The live dashboard of a cluster, served by the script that holds the cluster."""
