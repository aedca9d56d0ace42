import { useEffect, useMemo, useState } from 'react';
import { ActionIcon, AppShell, Burger, Button, Group } from '@mantine/core';
import { useDisclosure, useMediaQuery } from '@mantine/hooks';
import { IconHelp, IconSearch } from '@tabler/icons-react';
import { useQuery, useQueryClient } from '@tanstack/react-query';
import { Outlet, useLocation, useParams } from '@tanstack/react-router';
import { follow } from '~/api/events';
import { meQuery } from '~/features/auth';
import { prefer } from '~/shared/lib/preferences';
import { StandingContext } from '~/shared/lib/role';
import { KeyHint } from '~/shared/ui/KeyHint';
import { Breadcrumbs } from './Breadcrumbs';
import { CommandPalette } from './CommandPalette';
import { openPalette } from './palette';
import { KeysHelp } from './KeysHelp';
import { LiveIndicator } from './LiveIndicator';
import { usePageHelp } from './manual';
import { NavBar } from './NavBar';
import { OfflineBar } from './OfflineBar';
import { OperationsTray } from './OperationsTray';
import { ProjectMissing } from './ProjectMissing';
import { homeProject, roleIn } from './projects';
import { ProjectSwitcher } from './ProjectSwitcher';
import { SessionEnd } from './SessionEnd';
import { SignInAgain } from './SignInAgain';
import { UserMenu } from './UserMenu';
import { useWatch } from './useWatch';
import classes from './Shell.module.css';

/**
 * The frame around every page: header, navigation and global dialogs. It provides the user's role in the project as `StandingContext`.
 * If the URL names no project that the user can open, the frame belongs to the user's home project.
 */
export function Shell() {
  const { project: requested } = useParams({ strict: false });
  // Another user can change this one's roles, and no event says so.
  const { data: me } = useQuery({ ...meQuery, refetchInterval: 10_000 });
  const roles = me?.roles ?? [];
  const isMissing = requested !== undefined && me !== undefined && !roleIn(roles, requested);
  const project = requested === undefined || isMissing ? homeProject(roles) : requested;
  const role = roleIn(roles, project)?.role ?? 'viewer';
  const administrator = me?.administrator ?? false;
  const [menu, { toggle, close }] = useDisclosure(false);
  const wide = useMediaQuery('(min-width: 992px)', true);
  const [showsKeys, setShowsKeys] = useState(false);
  const { pathname } = useLocation();
  useEffect(close, [pathname, close]);
  const standing = useMemo(
    () => ({ role, administrator, project: project ?? '' }),
    [role, administrator, project],
  );
  return (
    <StandingContext value={standing}>
      {project ? <ProjectEvents project={project} /> : null}
      <a href="#content" className={classes.skip}>
        Skip to content
      </a>
      <AppShell
        header={{ height: 48 }}
        navbar={{ width: 216, breakpoint: 992, collapsed: { mobile: !menu } }}
        padding={0}
        transitionDuration={0}
      >
        <AppShell.Header className={classes.header}>
          <Group h="100%" px={{ base: 12, sm: 16 }} gap="sm" wrap="nowrap">
            {wide ? null : (
              <Burger
                opened={menu}
                onClick={toggle}
                size="sm"
                aria-label="Menu"
                aria-expanded={menu}
              />
            )}
            <div className={classes.crumbs}>
              {isMissing ? null : <Breadcrumbs project={standing.project} />}
            </div>
            {project ? (
              <>
                <Button
                  variant="default"
                  className={classes.search}
                  leftSection={<IconSearch size={16} stroke={1.75} aria-hidden />}
                  rightSection={wide ? <KeyHint keys="Ctrl K" /> : null}
                  onClick={openPalette}
                  aria-label={wide ? undefined : 'Search or run'}
                  data-wide={wide || undefined}
                >
                  {wide ? 'Search or run' : ''}
                </Button>
                <LiveIndicator />
                <OperationsTray project={project} />
              </>
            ) : null}
            {wide ? <HelpButton /> : null}
            <UserMenu onKeys={() => setShowsKeys(true)} />
          </Group>
        </AppShell.Header>
        <AppShell.Navbar className={classes.navbar} aria-label="Main">
          <ProjectSwitcher project={standing.project} />
          {project ? <NavBar project={project} onNavigate={close} /> : null}
        </AppShell.Navbar>
        <AppShell.Main>
          {project ? <OfflineBar project={project} /> : null}
          <SessionEnd />
          <div id="content" tabIndex={-1} className={classes.content}>
            {isMissing ? <ProjectMissing project={requested} home={project} /> : <Outlet />}
          </div>
        </AppShell.Main>
      </AppShell>
      {project ? <CommandPalette project={project} onKeys={() => setShowsKeys(true)} /> : null}
      <KeysHelp
        opened={showsKeys}
        onClose={() => setShowsKeys(false)}
        onOpen={() => setShowsKeys(true)}
        project={project ?? 'default'}
      />
      <SignInAgain />
    </StandingContext>
  );
}

/** Opens the manual for this page. A narrow header leaves it out, as the user menu has the same link. */
function HelpButton() {
  return (
    <ActionIcon
      component="a"
      href={usePageHelp()}
      target="_blank"
      variant="subtle"
      color="gray"
      size={36}
      aria-label="Help for this page"
      title="Help for this page"
    >
      <IconHelp size={20} stroke={1.75} />
    </ActionIcon>
  );
}

/** Follows the project's event stream, and remembers the project for the user's next visit. */
function ProjectEvents({ project }: { project: string }) {
  const client = useQueryClient();
  useWatch(project);
  useEffect(() => {
    prefer({ project });
    return follow(client, project);
  }, [client, project]);
  return null;
}
