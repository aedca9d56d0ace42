import { Button, Stack, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { useParams } from '@tanstack/react-router';
import { storagesQuery } from '~/features/storages';
import { useOpened } from '~/shared/lib/opened';
import { useMay, useStanding } from '~/shared/lib/role';
import { useTitle } from '~/shared/lib/title';
import { Loaded } from '~/shared/ui/Loaded';
import { PageHead } from '~/shared/ui/PageHead';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import { ownBackupsQuery, recoveryKeysQuery } from '../queries';
import { ExportDialog } from './ExportDialog';
import { KeysCard } from './KeysCard';
import { LostMachineCard } from './LostMachineCard';
import { OwnBackups } from './OwnBackups';
import { RecoveryKitDialog } from './RecoveryKitDialog';
import { Rehearsals } from './Rehearsals';
import { RehearseCard } from './RehearseCard';
import { StoragesCard } from './StoragesCard';
import classes from './Recovery.module.css';

/**
 * The printable page with all that is needed to recover after the machine is lost. An administrator needs only the recovery kit, so the keys
 * of the project are folded away. Elements with the class `screen` are not printed.
 */
export function RecoveryPage() {
  const { project } = useParams({ from: '/shell/p/$project/recovery' });
  useTitle('Recovery kit', project);
  const { administrator } = useStanding();
  const mayReadKeys = useMay('admin');
  const [exporting, setExporting] = useOpened();
  const [saving, setSaving] = useOpened('kit');
  const exportButton = (
    <span className={classes.screen}>
      <ActButton
        needs="owner"
        variant={administrator ? 'default' : undefined}
        onClick={() => setExporting(true)}
      >
        Export project kit…
      </ActButton>
    </span>
  );
  return (
    <>
      <PageHead title="Recovery kit">
        <Button className={classes.screen} variant="default" onClick={() => print()}>
          Print
        </Button>
        {administrator ? (
          <span className={classes.screen}>
            <ActButton onClick={() => setSaving(true)}>Save recovery kit…</ActButton>
          </span>
        ) : (
          exportButton
        )}
      </PageHead>
      {administrator ? (
        <Stack gap="md">
          <KitState />
          <Rehearsals />
          <div className={classes.cards}>
            <LostMachineCard />
            <OwnBackups />
          </div>
          <details>
            <summary className={classes.summary}>Keys of the project {project}</summary>
            <Stack gap="md" mt="sm">
              <Text maw="72ch">
                You need these only to open the backups of this project without the recovery kit,
                for example with restic.
              </Text>
              {exportButton}
              <ProjectKeys project={project} />
            </Stack>
          </details>
        </Stack>
      ) : (
        <Stack gap="md">
          {mayReadKeys ? <ProjectKitState project={project} /> : null}
          <ProjectKeys project={project} />
          <LostMachineCard />
        </Stack>
      )}
      {exporting ? <ExportDialog project={project} onClose={() => setExporting(false)} /> : null}
      {saving && administrator ? <RecoveryKitDialog onClose={() => setSaving(false)} /> : null}
    </>
  );
}

/** Warns that a saved kit lacks the address and the login of some storages. */
function OutdatedKit({
  kit,
  savedAt,
  storages,
}: {
  kit: string;
  savedAt: string;
  storages: string[];
}) {
  return (
    <Sentence tone="warn" banner>
      The {kit} from <Time at={savedAt} /> is out of date: it does not have the current address and
      login of the {storages.length === 1 ? 'storage' : 'storages'} {storages.join(', ')}. Save a
      new kit.
    </Sentence>
  );
}

/** Says whether the recovery kit was saved, and is up to date. `OwnBackups` shows the error of the same query. */
function KitState() {
  const { data } = useQuery(ownBackupsQuery);
  if (!data) return null;
  const { key_saved_at: savedAt, kit_missing_storages: missing } = data;
  if (savedAt && missing?.length)
    return <OutdatedKit kit="recovery kit" savedAt={savedAt} storages={missing} />;
  return savedAt ? (
    <Sentence tone="good" banner>
      The recovery kit was saved at <Time at={savedAt} />. Keep it on another machine.
    </Sentence>
  ) : (
    <Sentence tone="bad" banner>
      The recovery kit is not saved. If this machine is lost, you need this one file to recover
      Mainstay and all clusters.
    </Sentence>
  );
}

/** Says whether the project's kit was exported, and is up to date. Only administrators can see that of the recovery kit. */
function ProjectKitState({ project }: { project: string }) {
  const query = useQuery(recoveryKeysQuery(project));
  return (
    <Loaded query={query} things="the state of the project kit">
      {({ kit_saved_at: savedAt, kit_missing_storages: missing }) =>
        savedAt && missing?.length ? (
          <OutdatedKit kit="project kit" savedAt={savedAt} storages={missing} />
        ) : (
          <Sentence tone={savedAt ? 'good' : 'warn'} banner>
            {savedAt
              ? 'The key of this project was exported. Keep it on another machine.'
              : 'No project kit exported. If this machine is lost, only an administrator’s recovery kit opens the backups.'}
          </Sentence>
        )
      }
    </Loaded>
  );
}

function ProjectKeys({ project }: { project: string }) {
  const storages = useQuery(storagesQuery(project)).data?.items ?? [];
  return (
    <div className={classes.cards}>
      <KeysCard project={project} />
      <StoragesCard storages={storages} />
      <RehearseCard project={project} storages={storages} />
    </div>
  );
}
