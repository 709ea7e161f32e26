# package.sh stages the files, and defines the macros that start with barque_.

# The files are already stripped and compressed.
%global __os_install_post %{nil}
%global _build_id_links none
# Two builds of one commit give the same package.
%global _buildhost localhost
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1

Name: barque
Version: %{barque_version}
Release: 1
Summary: Highly available container orchestrator with the Kubernetes API
License: Apache-2.0
AutoReqProv: no
Requires: glibc >= %{barque_glibc}, libgcc %{?barque_libstdcxx}
Recommends: ca-certificates, iproute, nftables
Suggests: docker-ce, wireguard-tools

%description
One binary holds the control plane, the node agent and the administration
commands. The package starts no service: run "barque install" to set up
this machine. Nodes also need Docker.

%post -f %{_sourcedir}/postinst

%preun -f %{_sourcedir}/prerm

%postun -f %{_sourcedir}/postrm

%files
%defattr(-,root,root,-)
/usr/bin/barque
/usr/lib/systemd/system/*.service
/usr/share/bash-completion/completions/barque
/usr/share/fish/vendor_completions.d/barque.fish
/usr/share/zsh/site-functions/_barque
%doc /usr/share/doc/barque
%doc /usr/share/man/man1/*
