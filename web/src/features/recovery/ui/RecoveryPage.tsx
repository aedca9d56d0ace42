import { Button, Stack } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { useParams } from '@tanstack/react-router';
import { projectQuery } from '~/features/projects';
import { storagesQuery } from '~/features/storages';
import { useOpened } from '~/shared/lib/opened';
import { useStanding } from '~/shared/lib/role';
import { useTitle } from '~/shared/lib/title';
import { Loaded } from '~/shared/ui/Loaded';
import { PageHead } from '~/shared/ui/PageHead';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { ownBackupsQuery } from '../queries';
import { ExportDialog } from './ExportDialog';
import { KeysCard } from './KeysCard';
import { LostMachineCard } from './LostMachineCard';
import { OwnBackups } from './OwnBackups';
import { Rehearsals } from './Rehearsals';
import { RehearseCard } from './RehearseCard';
import { StoragesCard } from './StoragesCard';
import classes from './Recovery.module.css';

/**
 * The printable page with all that is needed to recover from the storages after the machine is lost: keys, storages, steps and rehearsals.
 * Elements with the class `screen` are not printed.
 */
export function RecoveryPage() {
  const { project } = useParams({ from: '/shell/p/$project/recovery' });
  useTitle('Recovery kit', project);
  const query = useQuery(projectQuery(project));
  const { data: storages } = useQuery(storagesQuery(project));
  const { administrator } = useStanding();
  const [exporting, setExporting] = useOpened();
  const { data: ownBackups } = useQuery({ ...ownBackupsQuery, enabled: administrator });
  return (
    <>
      <PageHead title="Recovery kit">
        <Button className={classes.screen} variant="default" onClick={() => print()}>
          Print
        </Button>
        <span className={classes.screen}>
          <ActButton needs="owner" onClick={() => setExporting(true)}>
            Export key…
          </ActButton>
        </span>
      </PageHead>
      <Loaded query={query} things="the project">
        {(p) => (
          <Stack gap="md">
            {p.recovery_key_exported ? (
              <Sentence tone="good" banner>
                The recovery key was exported. Keep it on another machine: if this machine is lost, you need the key to open the backups.
              </Sentence>
            ) : ownBackups?.key_saved_at ? (
              <Sentence tone="warn" banner>
                No recovery key exported. If this machine is lost, only the control-plane kit opens the backups.
              </Sentence>
            ) : (
              <Sentence tone="bad" banner>
                No recovery key exported. If this machine is lost, the backups cannot be opened without an administrator’s control-plane kit.
              </Sentence>
            )}
            <div className={classes.cards}>
              <KeysCard project={project} />
              <StoragesCard storages={storages?.items ?? []} />
              <RehearseCard project={project} storages={storages?.items ?? []} />
              {administrator ? <OwnBackups /> : null}
              <LostMachineCard />
            </div>
            {administrator ? <Rehearsals /> : null}
          </Stack>
        )}
      </Loaded>
      {exporting ? <ExportDialog project={project} onClose={() => setExporting(false)} /> : null}
    </>
  );
}
