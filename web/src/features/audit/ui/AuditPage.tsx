import { Button, Checkbox, Menu, Stack } from '@mantine/core';
import { useNavigate, useParams, useSearch } from '@tanstack/react-router';
import { count } from '~/shared/lib/bytes';
import { useMay, useStanding } from '~/shared/lib/role';
import { useTitle } from '~/shared/lib/title';
import { ErrorMessage } from '~/shared/ui/Message';
import { PageHead } from '~/shared/ui/PageHead';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { clean } from '~/search';
import { span } from '../model';
import { exportAddress, useVerifyAudit } from '../queries';
import type { AuditSearch } from '../search';
import { AuditList } from './AuditList';

/** The project's audit log, with its export. An administrator can also verify the log, and see that of the whole installation. */
export function AuditPage() {
  const { project } = useParams({ from: '/shell/p/$project/audit' });
  const search = useSearch({ from: '/shell/p/$project/audit' });
  const navigate = useNavigate({ from: '/p/$project/audit' });
  const { administrator } = useStanding();
  const mayRead = useMay('admin');
  const verify = useVerifyAudit(project);
  useTitle('Audit', project);
  const { actor, action, object, result } = search;
  const filters = clean({ actor, action, object, result, ...span(search) });
  const isWhole = administrator && search.scope === 'installation';
  const change = (part: Partial<AuditSearch>, replace = true) =>
    void navigate({ search: (before) => clean({ ...before, ...part }), replace });
  return (
    <>
      <PageHead title="Audit">
        <Menu>
          <Menu.Target>
            <Button variant="default" disabled={!mayRead}>
              Export
            </Button>
          </Menu.Target>
          <Menu.Dropdown>
            <Menu.Item
              component="a"
              href={exportAddress(isWhole ? undefined : project, filters, 'csv')}
              download
            >
              CSV
            </Menu.Item>
            <Menu.Item
              component="a"
              href={exportAddress(isWhole ? undefined : project, filters, 'json')}
              download
            >
              JSON
            </Menu.Item>
          </Menu.Dropdown>
        </Menu>
        {administrator ? (
          <ActButton variant="default" loading={verify.isPending} onClick={() => verify.mutate()}>
            Verify log
          </ActButton>
        ) : null}
      </PageHead>
      <Stack gap="sm">
        {verify.data ? (
          <Sentence tone="good">
            {count(verify.data.rows, 'entry', 'entries')} checked. No entry was changed or removed.
          </Sentence>
        ) : null}
        {verify.error ? (
          <Sentence tone="bad" banner>
            <ErrorMessage error={verify.error} />
          </Sentence>
        ) : null}
        {administrator ? (
          <Checkbox
            label="Whole installation"
            description="All projects, and entries of no project, such as sign-ins"
            checked={isWhole}
            onChange={(e) =>
              change({ scope: e.currentTarget.checked ? 'installation' : undefined })
            }
          />
        ) : null}
        <AuditList project={project} search={search} change={change} isWhole={isWhole} />
      </Stack>
    </>
  );
}
