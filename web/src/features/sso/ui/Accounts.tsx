import { Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { SsoAccount } from '~/api/schema';
import { parse } from '~/shared/lib/time';
import { DataTable, type Column } from '~/shared/ui/DataTable';
import { Loaded } from '~/shared/ui/Loaded';
import { Time } from '~/shared/ui/Time';
import { accountsQuery } from '../queries';
import { Section } from './Section';

const columns: Column<SsoAccount>[] = [
  { id: 'name', head: 'User', cell: (a) => a.name },
  { id: 'groups', head: 'Groups', cell: (a) => a.groups.join(', ') },
  {
    id: 'confirmed',
    head: 'Last confirmed',
    sort: (a) => parse(a.confirmed_at),
    cell: (a) => <Time at={a.confirmed_at} as="age" none="Not confirmed" />,
  },
  {
    id: 'until',
    head: 'Access until',
    sort: (a) => parse(a.access_until),
    cell: (a) => (a.access_until ? <Time at={a.access_until} /> : 'Suspended'),
  },
  { id: 'problem', head: 'Problem', cell: (a) => a.problem },
];

export function Accounts() {
  const query = useQuery(accountsQuery);
  return (
    <Section title="Linked users">
      <Loaded query={query} things="the linked users">
        {({ items, next }) =>
          items.length === 0 ? (
            <Text>No user has signed in with single sign-on yet.</Text>
          ) : (
            <>
              <DataTable
                caption="Linked users"
                table="sso-accounts"
                rows={items}
                columns={columns}
                id={(a) => a.id}
                name={(a) => a.name}
                card={(a) => (
                  <Text>{`${a.name}: ${a.problem ?? (a.access_until ? a.groups.join(', ') : 'suspended')}`}</Text>
                )}
              />
              {next ? (
                <Text size="sm" c="dimmed">
                  These are the first {items.length} users. <code>mainstay sso accounts</code> lists
                  all.
                </Text>
              ) : null}
            </>
          )
        }
      </Loaded>
    </Section>
  );
}
