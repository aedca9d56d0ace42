import { useState } from 'react';
import { Stack } from '@mantine/core';
import { IconPlus } from '@tabler/icons-react';
import { useQuery } from '@tanstack/react-query';
import { useParams } from '@tanstack/react-router';
import type { Host } from '~/api/schema';
import { ProvidersSection } from '~/features/providers/ui/ProvidersSection';
import { currentOf } from '~/shared/lib/current';
import { useStanding } from '~/shared/lib/role';
import { lookOf } from '~/shared/lib/statuses';
import { useTitle } from '~/shared/lib/title';
import { ListView } from '~/shared/ui/ListView';
import { Loaded } from '~/shared/ui/Loaded';
import { PageHead } from '~/shared/ui/PageHead';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { CardsSkeleton } from '~/shared/ui/Skeletons';
import type { Field } from '~/shared/ui/table';
import { hostsQuery } from '../queries';
import { AddHostDialog } from './AddHostDialog';
import { CertificateCard } from './CertificateCard';
import { CoordinationCard } from './CoordinationCard';
import { HighAvailabilityCard } from './HighAvailabilityCard';
import { DrainHostDialog } from './DrainHostDialog';
import { EditHostDialog } from './EditHostDialog';
import { HostCard, type HostAsk } from './HostCard';
import { RemoveHostDialog } from './RemoveHostDialog';
import { ReplaceGatewayDialog } from './ReplaceGatewayDialog';
import { ReplaceHostDialog } from './ReplaceHostDialog';
import { SshLoginDialog } from './SshLoginDialog';
import { UpgradeHostsDialog } from './UpgradeHostsDialog';
import classes from './Hosts.module.css';

const fields: Field<Host>[] = [
  { id: 'name', head: 'Name', text: (h) => h.name },
  { id: 'status', head: 'Status', text: (h) => lookOf('host', h.status).word },
  { id: 'region', head: 'Region', text: (h) => h.region },
  { id: 'address', head: 'Address', text: (h) => h.address },
  { id: 'version', head: 'Version', text: (h) => h.version },
  { id: 'nodes', head: 'Nodes', sort: (h) => h.node_count },
];

/** The page that lists the hosts with their nodes, the state of etcd and the certificate, and the providers of rented machines. */
export function HostsPage() {
  const { project } = useParams({ from: '/shell/p/$project/hosts' });
  useTitle('Hosts', project);
  const query = useQuery(hostsQuery(project));
  const { administrator } = useStanding();
  const [adding, setAdding] = useState(false);
  const [upgrading, setUpgrading] = useState(false);
  const [asked, setAsked] = useState<{ what: HostAsk; host: Host }>();
  const hosts = query.data?.items;
  // A dialog gets the current state of its host. After the host is removed, it keeps the state from when it was opened.
  const dialog = asked && {
    project,
    host: currentOf(asked.host, hosts),
    onClose: () => setAsked(undefined),
  };
  return (
    <>
      <PageHead title="Hosts">
        {administrator && hosts && hosts.length > 1 ? (
          <ActButton variant="default" onClick={() => setUpgrading(true)}>
            Upgrade hosts…
          </ActButton>
        ) : null}
        <ActButton
          blocked={!administrator && 'Requires an administrator of the installation.'}
          leftSection={<IconPlus size={16} stroke={1.75} />}
          onClick={() => setAdding(true)}
        >
          Add host
        </ActButton>
      </PageHead>
      <Loaded query={query} things="the hosts" skeleton={<CardsSkeleton />}>
        {({ items }) => (
          <Stack gap="md">
            {items.length === 1 ? (
              <Sentence tone="idle" banner>
                All nodes run on one host. With more hosts, replicas keep a copy of the data on
                other machines, and you can move nodes between hosts. Failover between hosts needs
                three hosts.
              </Sentence>
            ) : null}
            {items.length > 1 ? <CoordinationCard project={project} /> : null}
            {items.length > 1 ? <HighAvailabilityCard project={project} /> : null}
            <CertificateCard project={project} />
            <ListView rows={items} fields={fields}>
              {(shown) => (
                <div className={classes.cards}>
                  {shown.map((host) => (
                    <HostCard
                      key={host.id}
                      project={project}
                      host={host}
                      hosts={items}
                      onAsk={(what) => setAsked({ what, host })}
                    />
                  ))}
                </div>
              )}
            </ListView>
          </Stack>
        )}
      </Loaded>
      {administrator ? <ProvidersSection project={project} /> : null}
      {upgrading ? (
        <UpgradeHostsDialog project={project} onClose={() => setUpgrading(false)} />
      ) : null}
      {adding && hosts ? (
        <AddHostDialog project={project} hosts={hosts} onClose={() => setAdding(false)} />
      ) : null}
      {dialog && asked.what === 'edit' ? <EditHostDialog {...dialog} /> : null}
      {dialog && asked.what === 'ssh' ? <SshLoginDialog {...dialog} /> : null}
      {dialog && asked.what === 'gateway' ? <ReplaceGatewayDialog {...dialog} /> : null}
      {dialog && asked.what === 'drain' ? <DrainHostDialog {...dialog} /> : null}
      {dialog && asked.what === 'replace' ? <ReplaceHostDialog {...dialog} /> : null}
      {dialog && asked.what === 'remove' ? <RemoveHostDialog {...dialog} /> : null}
    </>
  );
}
